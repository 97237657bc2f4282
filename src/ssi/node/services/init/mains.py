# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the main process of a service whose other processes outlive it (KillMode=process).

The forks of a daemon such as sshd or cron are users' sessions and jobs, and may have the daemon's
name. Only at the end of the service's start is the daemon the one new process without a parent in
the service. ssid then writes the daemon's PID into the daemon's mark (ssi.node.base.marks).
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Collection

from ssi.common.wire import Value
from ssi.node.base.marks import NO_MAIN, Mark, has_name, mark_process, read_inherited
from ssi.node.base.processes import is_ending, list_pids, read_stat


class Descendant(Value):
    """A process that has inherited a service's mark."""

    pid: int
    parent: int
    mark: Mark
    is_named: bool
    """Whether the process has the daemon's name."""


def choose_mains(processes: Collection[Descendant]) -> set[int]:
    """Return the main processes after a run of the service's script."""
    pids = {one.pid for one in processes}
    known = {one.pid for one in processes if one.mark.main == one.pid}
    new = [one for one in processes if not one.mark.main and one.parent not in pids]
    # A wrapper's name is not the name of the program that the wrapper executes.
    return known | {one.pid for one in new if one.is_named} or {one.pid for one in new}


def _list_descendants(lineage: int, node: int) -> list[Descendant]:
    found = []
    for pid in list_pids():
        with contextlib.suppress(OSError):
            mark = read_inherited(pid)
            if mark and (mark.lineage, mark.node) == (lineage, node) and not is_ending(pid):
                found.append(Descendant(pid, int(read_stat(pid)[1]), mark, has_name(pid, mark)))
    return found


def mark_mains(lineage: int, node: int) -> None:
    """Record which of the processes that `node` has started for a service are its main ones."""
    processes = _list_descendants(lineage, node)
    mains = choose_mains(processes)
    # The others forget a former daemon's PID, which one of their children could get.
    for one in processes:
        main = one.pid if one.pid in mains else NO_MAIN
        with contextlib.suppress(OSError):
            mark_process(one.pid, dataclasses.replace(one.mark, main=main))
