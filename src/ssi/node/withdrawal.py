# SPDX-License-Identifier: GPL-2.0-or-later
"""What this node does when its root's file system has given up.

After an error of the disk GFS2 withdraws: all that is done on the root fails here from then on, and
the node would stay a member, vote, and have locks that others wait for. So the node has to end.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket

from ssi.node.hostline import HostLine
from ssi.node.leave import give_up
from ssi.node.root import GFS2
from ssi.node.smallfiles import read_text

_KOBJECT_UEVENT = 15  # linux/netlink.h
_OF_KERNEL = 1
"""The group in which the kernel itself tells of its objects."""

OFFLINE = b"offline@/fs/gfs2/"
WHY = "the file system of its root has given up after an error of the disk"


async def watch(host: HostLine) -> None:
    """Wait until GFS2 withdraws, and have this node ended."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _KOBJECT_UEVENT) as events:
        events.bind((0, _OF_KERNEL))
        events.setblocking(False)
        # It may have happened before this daemon was started.
        while not _has_withdrawn():
            await _wait_offline(events)
    give_up(host, WHY)


async def _wait_offline(events: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    while True:
        try:
            event = await loop.sock_recv(events, 8192)
        except OSError:  # more has happened than was kept for us
            return
        if event.startswith(OFFLINE):
            return


def _has_withdrawn() -> bool:
    for path in GFS2.glob("*/withdraw"):
        with contextlib.suppress(OSError):  # it is just being unmounted
            if read_text(path).strip() == "1":
                return True
    return False
