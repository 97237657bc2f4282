# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads and sets which of a child's stops its parent has waited for (continue-quietly.patch)."""

from __future__ import annotations

import contextlib

from ssi.common import uapi
from ssi.common.wire import Natural, Record
from ssi.node.base.processes import read_status
from ssi.node.process.table.waking import queue_continue


class Stops(Record):
    """The kernel's record of one process's stops."""

    count: Natural
    is_stopped: bool
    pending: Natural
    """The signal that the parent's next wait reports; 0 for none."""


def read_stops(pid: int) -> Stops | None:
    """Return the record; None if the process is gone, and on an unpatched kernel."""
    with contextlib.suppress(ProcessLookupError, KeyError):
        count, is_stopped, pending = map(int, read_status(pid)["Stops"])
        return Stops(count, bool(is_stopped), pending)
    return None


def restore_stops(pid: int, stops: Stops, *, is_child_proxy: bool) -> None:
    """Give the child of an arriving parent its record from the parent's previous node."""
    if read_stops(pid) is None:
        return  # an unpatched kernel would continue the child
    if not is_child_proxy:
        how = uapi.SET_STOP if stops.is_stopped else uapi.SET_CONTINUATION
        queue_continue(pid, how, stops.pending)
    elif stops.is_stopped != bool(stops.pending):
        # The parent believes the child to be stopped. The child's node repeats the last change.
        queue_continue(pid, uapi.SEEM_STOPPED)
