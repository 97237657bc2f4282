# SPDX-License-Identifier: GPL-2.0-or-later
"""Watches DIRECTORIES and files with inotify and prints a line for each event."""

import ctypes
import os
import struct
import sys

NAMES = {
    0x2: "MODIFY",
    0x4: "ATTRIB",
    0x8: "CLOSE_WRITE",
    0x10: "CLOSE_NOWRITE",
    0x20: "OPEN",
    0x40: "MOVED_FROM",
    0x80: "MOVED_TO",
    0x100: "CREATE",
    0x200: "DELETE",
    0x400: "DELETE_SELF",
    0x800: "MOVE_SELF",
    0x2000: "UNMOUNT",
    0x4000: "Q_OVERFLOW",
    0x8000: "IGNORED",
}
IS_DIR = 0x40000000

mask, *paths = sys.argv[1:]
libc = ctypes.CDLL(None, use_errno=True)
watcher = libc.inotify_init1(0)
watched = {libc.inotify_add_watch(watcher, os.fsencode(path), int(mask, 0)): path for path in paths}
assert -1 not in watched, os.strerror(ctypes.get_errno())
print("watches", os.getpid(), flush=True)

cookies = [0]
while True:
    read = os.read(watcher, 65536)
    while read:
        where, mask, cookie, length = struct.unpack_from("iIII", read)
        name, read = read[16 : 16 + length].rstrip(b"\0").decode(), read[16 + length :]
        kind = NAMES[mask & ~IS_DIR] + ("/" if mask & IS_DIR else "")
        # Cookies are numbered from 1: two watchers have heard the same if they say the same.
        if cookie not in cookies:
            cookies.append(cookie)
        print(watched.get(where, "-"), kind, name or "-", cookies.index(cookie), flush=True)
