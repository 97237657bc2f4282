# SPDX-License-Identifier: GPL-2.0-or-later
"""What a parent has collected of a child's stops (stops-collected.patch)."""

from __future__ import annotations

import contextlib

from ssi.common.wire import Natural, Record
from ssi.node.base.processes import read_status
from ssi.node.process.waking import queue_continue

_SET_STOP = 0x552
_SET_CONTINUATION = 0x553
_SEEM_STOPPED = 0x554


class Stops(Record):
    """A kernel's record of one process."""

    count: Natural
    is_stopped: bool
    pending: Natural
    """The signal that the parent's next wait reports; 0 for none."""


def read_stops(pid: int) -> Stops | None:
    """Return the record; None if the process is gone, and on a stock kernel."""
    with contextlib.suppress(ProcessLookupError, KeyError):
        count, is_stopped, pending = map(int, read_status(pid)["Stops"])
        return Stops(count, bool(is_stopped), pending)
    return None


def restore_stops(pid: int, stops: Stops, *, is_placeholder: bool) -> None:
    """Give the child of an arriving parent the record of the parent's last node."""
    if read_stops(pid) is None:
        return  # a stock kernel would continue the child
    if not is_placeholder:
        queue_continue(pid, _SET_STOP if stops.is_stopped else _SET_CONTINUATION, stops.pending)
    elif stops.is_stopped != bool(stops.pending):
        # The parent takes the child for stopped. The child's node repeats the last change.
        queue_continue(pid, _SEEM_STOPPED)
