# SPDX-License-Identifier: GPL-2.0-or-later
"""The wire format of ssid's requests to a ghost process, and of the ghost's reports.

native/bin/ghost.h defines the same format in C.
"""

from __future__ import annotations

import enum
import struct
from typing import Annotated

from ssi.common.errors import ProtocolError
from ssi.common.wire import Record, Value

_ORDER = struct.Struct("=IiQIIII")
_REPORT = struct.Struct("=IIQq")
_HELLO = struct.Struct("=QQII")
_SIGNAL = struct.Struct("=IiiII")

SIGNAL_SIZE = 128
"""The size of a struct signalfd_siginfo."""

BACKGROUND = -4000
"""The result that means that another group is in the terminal's foreground."""

OWN_SIGNAL = 0x551

SI_KERNEL = 128

CONTINUED = 0xFFFF
"""The wait status of a continued process."""


def is_final(status: int) -> bool:
    """Return whether a wait status means that the process has exited or been killed."""
    return status & 0x7F != 0x7F


class GhostOrder(enum.IntEnum):
    """The kinds of requests to a ghost."""

    IOCTL = 3
    IOCTL_VALUE = 4
    TERMINAL = 6
    CLOSE = 10
    STATE = 11
    STARTED = 12
    HERE = 13
    HOME = 15
    REAP = 16
    TAKEN = 17


ANSWERED = frozenset({GhostOrder.IOCTL, GhostOrder.IOCTL_VALUE, GhostOrder.TERMINAL})
"""The requests that have a result."""


class OrderFlag(enum.IntFlag):
    """The flags of a request to a ghost."""

    SETS = 2


class GhostReport(enum.IntEnum):
    """The kinds of reports from a ghost."""

    HELLO = 1
    RESULT = 2
    SIGNAL = 3
    ORPHAN = 4
    DESCRIPTOR_HOLDER = 5
    CHILD = 6
    ALONE = 7
    AWAKE = 8
    REAPED = 9


class GhostHello(Value):
    """The signal settings that a process had before becoming a ghost."""

    blocked: int
    ignored: int
    """Signals: bit n-1 for signal n."""
    death_signal: int
    keeps: int = 0
    """After the body's exit: the ghost whose descriptors this fork keeps for other processes."""


def pack_order(
    order: GhostOrder,
    *,
    fd: int = -1,
    number: int = 0,
    value: int = 0,
    size: int = 0,
    flags: int = 0,
    data: bytes = b"",
) -> bytes:
    """Return a packed request; `number` is its ID."""
    return _ORDER.pack(order, fd, number, value & 0xFFFFFFFF, size, flags, 0) + data


def parse_report(data: bytes) -> tuple[int, int, int, bytes]:
    """Return kind, id, result and data of a report, or raise ProtocolError."""
    if len(data) < _REPORT.size:
        raise ProtocolError(f"a report of {len(data)} bytes")
    kind, _, number, result = _REPORT.unpack_from(data)
    return kind, number, result, data[_REPORT.size :]


def parse_hello(data: bytes) -> GhostHello:
    """Return the hello in a report's data, or raise ProtocolError."""
    if len(data) != _HELLO.size:
        raise ProtocolError(f"a hello of {len(data)} bytes")
    blocked, ignored, death_signal, keeps = _HELLO.unpack(data)
    if death_signal > 64:
        raise ProtocolError(f"signal {death_signal}")
    return GhostHello(blocked, ignored, death_signal, keeps)


class Got(Record):
    """A signal that a ghost has received."""

    number: Annotated[int, range(1, 65)]
    code: int
    """As in a siginfo: SI_KERNEL for a terminal's signal."""
    pid: int
    uid: int
    value: int


def parse_signal(data: bytes) -> Got:
    """Return the signal in a report's data, or raise ProtocolError."""
    if len(data) != SIGNAL_SIZE:
        raise ProtocolError(f"a signal of {len(data)} bytes")
    number, _, code, pid, uid = _SIGNAL.unpack_from(data)
    (value,) = struct.unpack_from("=i", data, 44)
    if not 1 <= number <= 64:
        raise ProtocolError(f"signal {number}")
    return Got(number, code, pid, uid, value)
