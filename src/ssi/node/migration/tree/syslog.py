# SPDX-License-Identifier: GPL-2.0-or-later
"""A process tree's connections to syslog, which `sudo` and `su` keep for a whole session.

Such a socket has no state but its peer, so the target connects a new one to its own syslog.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator

from ssi.node.objects.unix.peers import ask_unix
from ssi.node.process.files.processset import Holders, ProcessSet

PATH = "/run/syslog"
_NAMES = frozenset({PATH, "/dev/log"})


def is_client(inode: int, processes: ProcessSet) -> bool:
    """Return whether a socket of a process tree is such a connection."""
    if not processes.scope.has_shared_objects:
        return False
    one = ask_unix(inode)
    if one.kind != socket.SOCK_DGRAM or one.name or one.halves or not one.peer:
        return False
    return one.peer not in processes.sockets and ask_unix(one.peer).name in _NAMES


def list_clients(processes: ProcessSet) -> Iterator[Holders]:
    """Yield the descriptors of each connection."""
    for inode in processes.sockets:
        if is_client(inode, processes):
            yield processes.holders[f"socket:[{inode}]"]


def connect(flags: int, sees: int) -> int:
    """Return a new connection, by the mounts of process `sees`; raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        # Without a daemon the next message fails, and the C library connects again.
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError):
            client.connect(f"/proc/{sees}/root{PATH}")
        client.setblocking(not flags & os.O_NONBLOCK)
        return client.detach()
