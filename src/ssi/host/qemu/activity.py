# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds out from the host's /proc whether a QEMU node is running, idle or stopped."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection

from ssi.host.nodes.activity import Activity, Doing, sum_cpu_s
from ssi.host.processes import GONE_OR_HIDDEN, list_process_tree, read_proc, read_stats


def judge(states: Collection[str]) -> Doing:
    """Return what a node does, given the states of the threads of QEMU and its disk servers."""
    if {"T", "t", "D"}.intersection(states):
        return Doing.HELD
    return Doing.RUNNABLE if "R" in states else Doing.IDLE


def _read_states(pid: int) -> list[str]:
    with contextlib.suppress(*GONE_OR_HIDDEN):
        stats = (read_proc(pid, f"task/{one}/stat") for one in os.listdir(f"/proc/{pid}/task"))
        return [stat.rpartition(") ")[2][:1] for stat in stats]
    return []


def read_activity(group: int) -> Activity:
    """Return the activity of the node whose processes are in `group`."""
    stats = read_stats(group, list_process_tree(group))
    # Each of the node's CPUs is a thread, and a process's own state is that of its first thread.
    states = [state for pid in stats for state in _read_states(pid)]
    return Activity(judge(states), sum_cpu_s(stats.values()))
