# SPDX-License-Identifier: GPL-2.0-or-later
"""The socket on which services send the messages of sd_notify(3)."""

from __future__ import annotations

import array
import contextlib
import os
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import close_by_thread
from ssi.node.userland.launcher import Launcher

PATH = "/run/ssi/notify"
"""The socket's name in the userland."""

_OWN_PATH, _KEY = Path("/run/ssi/public/notify"), "notify"
_CREDENTIALS = struct.Struct("=iII")
_NOTICE_BYTES, _CONTROL_BYTES, _AT_ONCE = 4096, 2048, 100


class NoticeSocket:
    """The launcher keeps the socket, so that a message waits for the next ssid."""

    def __init__(self, launcher: Launcher) -> None:
        self._closing = Tasks()
        if _KEY in launcher.kept:
            self.line = socket.socket(fileno=launcher.kept.pop(_KEY))
            return
        self.line = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.line.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        _OWN_PATH.unlink(missing_ok=True)
        self.line.bind(os.fspath(_OWN_PATH))
        _OWN_PATH.chmod(0o666)
        launcher.keep(_KEY, self.line.fileno())

    def read(self) -> Iterator[tuple[int, str]]:
        """Yield the sender and the text of each message that waits."""
        flags = socket.MSG_CMSG_CLOEXEC | socket.MSG_DONTWAIT
        with contextlib.suppress(BlockingIOError):
            for _ in range(_AT_ONCE):
                data, parts, _, _ = self.line.recvmsg(_NOTICE_BYTES, _CONTROL_BYTES, flags)
                given = {kind: part for _, kind, part in parts}
                pid = _CREDENTIALS.unpack(given[socket.SCM_CREDENTIALS])[0]
                yield pid, data.decode(errors="replace")
                # sd_notify_barrier waits for this close. Another descriptor's close may block.
                for fd in array.array("i", given.get(socket.SCM_RIGHTS, b"")):
                    self._closing.spawn(close_by_thread(fd))
