# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves the signals of timers that expire during a dump.

CRIU reads the pending signals first, and the timers later, so it misses an expiry in between. The
plugin therefore lists the timers' signals again at the end (native/criu/expiries.c).
"""

from __future__ import annotations

import signal
import struct
from pathlib import Path

from ssi.node.migration.criu.images import CriuImage, Fields, edit

_EXPIRY = struct.Struct("=iiq128s")
_SENDER = struct.Struct("=i4xi4xi")
"""The signal, the code and the timer's ID in a siginfo."""
_SI_TIMER = -2

# Fields of CRIU's images/core.proto and timer.proto.
_TASK, _THREAD = 3, 5
_PENDING = {_TASK: 10, _THREAD: 9}
_TIMERS, _POSIX = 7, 4
_ITIMERS = {signal.SIGALRM: 1, signal.SIGVTALRM: 2, signal.SIGPROF: 3}
_ITIMER_LEFT, _POSIX_LEFT = (3, 4), (9, 10)


def _is_armed(timers: Fields, info: bytes) -> bool:
    """Return whether the images have the timer of a signal as it was before that expiry."""
    signo, code, number = _SENDER.unpack_from(info)
    if code != _SI_TIMER:
        return any(map(Fields(timers.text(_ITIMERS[signo])).number, _ITIMER_LEFT))
    found = (one for one in map(Fields, timers.texts(_POSIX)) if one.number(1) == number)
    return any(one.number(field) for one in found for field in _POSIX_LEFT)


def _queue(core: Fields, part: int, info: bytes) -> None:
    for owner in core.inner(part):
        pending = Fields(owner.text(_PENDING[part]))
        known = {_SENDER.unpack_from(Fields(entry).text(1)) for entry in pending.texts(1)}
        if _SENDER.unpack_from(info) not in known:
            pending.append(1, Fields.of({1: info}))
            owner.set(_PENDING[part], pending)


def add_expiries(directory: Path) -> None:
    """Add to the images each signal that no timer in the images would send."""
    path = directory / "expiries"
    if not path.exists():
        return
    for pid, thread, is_shared, info in _EXPIRY.iter_unpack(path.read_bytes()):
        (first,) = CriuImage(directory / f"core-{pid}.img").entries
        timers = Fields(Fields(first.text(_TASK)).text(_TIMERS))
        if not _is_armed(timers, info):
            for core in edit(directory, f"core-{thread}.img"):
                _queue(core, _TASK if is_shared else _THREAD, info)
    path.unlink()
