# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds out from the host's /proc whether a UML kernel is running, idle or stopped."""

from __future__ import annotations

import signal
from collections.abc import Mapping, Sequence

from ssi.host.nodes.activity import Activity, Doing, sum_cpu_s
from ssi.host.processes import list_process_tree, read_stats

_BLOCKED = 29
"""The mask of blocked signals, among the stat fields after the name."""


def sum_up(kernel: int, stats: Mapping[int, Sequence[str]]) -> Activity:
    """Return the activity of a node, given the fields of each process's stat after the name."""
    states = {fields[0] for fields in stats.values()}
    cpu_s = sum_cpu_s(stats.values())
    # A kernel in ptrace mode traces its own processes.
    if states & {"T", "D"} or stats.get(kernel, "?")[0] == "t":
        return Activity(Doing.HELD, cpu_s)
    # A kernel that waits for its time slice blocks its timer's signal (uml-turns.patch).
    waits = kernel in stats and int(stats[kernel][_BLOCKED]) >> (signal.SIGALRM - 1) & 1
    return Activity(Doing.RUNNABLE if waits or "R" in states else Doing.IDLE, cpu_s)


def read_activity(group: int) -> Activity:
    """Return the activity of the node whose processes are in `group`."""
    return sum_up(group, read_stats(group, list_process_tree(group)))
