# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects unread messages in a process's Unix sockets that CRIU would lose.

CRIU treats an empty message as the end of the queue, and would lose it and all later messages.
Peeking cannot rule one out, because the kernel shows an empty message only to the first peek.
However, the kernel charges each unread message to the sender's buffer, so an empty message is a
charge that the other messages do not explain. A named socket has unknown senders, and must
therefore be empty.

Peeking is safe only while the process is frozen. For a running process, the patched kernel reports
empty messages (unix-forwarder.patch).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import sys
import termios
from collections.abc import Iterator

from ssi.node.base.smallfiles import is_readable, read_record
from ssi.node.objects.unix.peers import ask_unix
from ssi.node.process.files.device import duplicated_socket
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

_SO_SNDBUFFORCE = 32
_SO_PEEK_OFF = 42
_SIZE_ONLY = socket.MSG_PEEK | socket.MSG_TRUNC | socket.MSG_DONTWAIT


def find_obstacles(pid: int, processes: ProcessSet, *, is_frozen: bool) -> Iterator[Obstacle]:
    """Yield each socket of a process that may have an empty message; raises OSError."""
    fds = {inode: fd for inode, (holder, fd) in processes.sockets.items() if holder == pid}
    for inode, fd in fds.items():
        protocol = os.getxattr(f"/proc/{pid}/fd/{fd}", "system.sockprotoname")
        if protocol.rstrip(b"\0") != b"UNIX":
            continue
        own = ask_unix(inode)
        if own.name and own.kind == socket.SOCK_DGRAM and _is_readable(pid, fd):
            yield Obstacle(
                f"descriptor {fd} is the Unix socket {own.name}, which has unread datagrams",
                Remedy.WAIT,
            )
        if own.peer not in processes.sockets:
            continue
        other, theirs = peer = processes.sockets[own.peer]
        is_shown = "empty_message" in read_record(f"/proc/{other}/fdinfo/{theirs}")
        if is_shown or (is_frozen and _has_sent_empty(pid, fd, peer)):
            whose = "" if other == pid else f" of process {other}"
            yield Obstacle(
                f"descriptor {theirs}{whose} is a Unix socket with an unread empty message",
                Remedy.WAIT,
            )


def _has_sent_empty(pid: int, fd: int, peer: tuple[int, int]) -> bool:
    with duplicated_socket(pid, fd) as sender, duplicated_socket(*peer) as receiver:
        charge = _read_charge(sender) if sender.type != socket.SOCK_STREAM else 0
        return charge > 0 and charge > _measure_charge(_list_sizes(receiver))


def _is_readable(pid: int, fd: int) -> bool:
    with duplicated_socket(pid, fd) as receiver:
        return is_readable(receiver.fileno())


def _read_charge(sender: socket.socket) -> int:
    return int.from_bytes(fcntl.ioctl(sender, termios.TIOCOUTQ, bytes(4)), sys.byteorder)


def _list_sizes(receiver: socket.socket) -> list[int]:
    """Return the sizes of the unread messages, up to the first empty one that the kernel shows."""
    sizes, offset = [], 0
    before = receiver.getsockopt(socket.SOL_SOCKET, _SO_PEEK_OFF)
    with contextlib.ExitStack() as stack, contextlib.suppress(BlockingIOError):
        stack.callback(receiver.setsockopt, socket.SOL_SOCKET, _SO_PEEK_OFF, before)
        while True:
            receiver.setsockopt(socket.SOL_SOCKET, _SO_PEEK_OFF, offset)
            if not (size := receiver.recv_into(bytearray(1), 1, _SIZE_ONLY)):
                break
            sizes.append(size)
            offset += size
    return sizes


def _measure_charge(sizes: list[int]) -> int:
    """Return the kernel's charge for messages of these sizes."""
    total = 0
    sender, receiver = socket.socketpair(type=socket.SOCK_DGRAM)
    with sender, receiver:
        sender.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, max(sizes, default=0))
        for size in sizes:
            sender.send(bytes(size))
            total += _read_charge(sender)
            receiver.recv(1)
    return total
