# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves and restores a pseudo-terminal's unread bytes.

No system call can peek at them, so they are read and then put back.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import select
import sys
import termios
from collections.abc import Iterator

from ssi.common import uapi
from ssi.common.wire import Record
from ssi.node.base import features

_ROOM = 4095
"""The capacity of the line discipline. Further bytes wait in the terminal's buffers."""
_SURE = 2048
"""If fewer bytes are readable, no others are waiting, and all fit back on any kernel."""
_INPUT, _OUTPUT, _LOCAL, _KEYS = 0, 1, 3, 6
"""Indexes into the result of tcgetattr."""


class Queues(Record):
    """The unread input and output of a pseudo-terminal."""

    typed: bytes = b""
    written: bytes = b""
    is_stopped: bool = False
    """Whether the output is stopped, as by ^S."""


def _is_ready(fd: int, event: int) -> bool:
    poller = select.poll()
    poller.register(fd, event)
    return any(events & event for _, events in poller.poll(0))


def _read_pieces(fd: int) -> Iterator[bytes]:
    while _is_ready(fd, select.POLLIN):
        yield os.read(fd, _ROOM + 1)


@contextlib.contextmanager
def _plain(slave: int, *, has_lines: bool) -> Iterator[None]:
    """Let bytes pass unchanged, and without an echo."""
    before, plain = termios.tcgetattr(slave), termios.tcgetattr(slave)
    plain[_INPUT] = plain[_OUTPUT] = 0
    plain[_LOCAL] &= termios.ICANON if has_lines else 0
    for key in termios.VERASE, termios.VKILL, termios.VMIN, termios.VTIME:
        plain[_KEYS][key] = 0
    termios.tcsetattr(slave, termios.TCSANOW, plain)
    try:
        yield
    finally:
        termios.tcsetattr(slave, termios.TCSANOW, before)


def _count_unread(fd: int) -> int:
    return int.from_bytes(fcntl.ioctl(fd, termios.FIONREAD, bytes(4)), sys.byteorder)


def take(master: int, slave: int) -> Queues:
    """Empty a terminal whose processes are frozen, and start its output; raises OSError."""
    if max(map(_count_unread, (master, slave))) >= _SURE and not features.ROOM:
        raise OSError(
            errno.ENOBUFS, "a terminal's buffer is full, and this kernel lacks the feature 'room'"
        )
    mode, typed = termios.tcgetattr(slave), b""
    for piece in _read_pieces(slave):
        ends = b"\n", mode[_KEYS][termios.VEOL]
        is_end_of_file = mode[_LOCAL] & termios.ICANON and not piece.endswith(ends)
        typed += piece + mode[_KEYS][termios.VEOF] if is_end_of_file else piece
    written = b"".join(_read_pieces(master))
    is_stopped = not _is_ready(slave, select.POLLOUT)
    if is_stopped:
        termios.tcflow(slave, termios.TCOOFF)
        termios.tcflow(slave, termios.TCOON)
    with _plain(slave, has_lines=False):
        typed += b"".join(_read_pieces(slave))  # the unfinished line
    return Queues(typed, written, is_stopped)


@contextlib.contextmanager
def _enlarged(master: int, count: int) -> Iterator[None]:
    """Make room: how much a terminal holds depends on the buffers that it has used before."""
    if not features.ROOM:
        yield
        return
    fcntl.ioctl(master, uapi.TIOCSPTROOM, 2 * count)
    try:
        yield
    finally:
        fcntl.ioctl(master, uapi.TIOCSPTROOM, 0)


def _fill(reader: int, writer: int, data: bytes) -> None:
    # Unlike a write, this call has passed the line discipline when it returns.
    for byte in data[:_ROOM]:
        fcntl.ioctl(reader, termios.TIOCSTI, bytes([byte]))
    rest = data[_ROOM:]
    while rest:
        rest = rest[os.write(writer, rest) :]


def put(master: int, slave: int, queues: Queues) -> None:
    """Fill an empty terminal through descriptors that do not block; raises OSError."""
    if count := max(len(queues.typed), len(queues.written)):
        with _enlarged(master, count), _plain(slave, has_lines=True):
            _fill(master, slave, queues.written)
            _fill(slave, master, queues.typed)
    if queues.is_stopped:
        mode = termios.tcgetattr(slave)
        if mode[_INPUT] & termios.IXON:
            fcntl.ioctl(slave, termios.TIOCSTI, mode[_KEYS][termios.VSTOP])
        else:
            termios.tcflow(slave, termios.TCOOFF)
