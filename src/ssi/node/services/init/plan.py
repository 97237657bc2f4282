# SPDX-License-Identifier: GPL-2.0-or-later
"""Which of the cluster's entries a node runs now, from the replicated state alone."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping

from ssi.common.wire import Record
from ssi.node.base.marks import number_lineage
from ssi.node.cluster.state.init import Mark, ShutdownPhase
from ssi.node.cluster.state.inittab import BEFORE, IN_LEVEL, WAITED, Entry
from ssi.node.cluster.state.services import Kind, Order, are_held
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import NodeState
from ssi.node.services.engine.plan import START, STOP
from ssi.node.services.engine.standing import Run


class Task(Record):
    """An entry to be run. `key` stays the same as long as the entry need not be run again."""

    key: str
    entry: Entry
    mark: Mark

    @property
    def respawns(self) -> bool:
        """Whether init restarts the entry when it ends."""
        return self.entry.action == "respawn"

    @property
    def is_exclusive(self) -> bool:
        """Whether the processes that a former node has left must end before the entry starts.

        An entry for all nodes has no former node, and a getty's descendants are its users'.
        """
        return self.entry.where != "all" and self.entry.action != "shutdown" and not self._is_login

    @property
    def has_own_run(self) -> bool:
        """Whether the entry's files in /run would collide with those on its other nodes."""
        return not (self.entry.is_of_cluster or self.entry.where.isdigit() or self._is_login)

    @property
    def _is_login(self) -> bool:
        return bool(re.match(r"\S*getty\s", self.entry.command))


class EntryRun(Run):
    """All that ssid knows of an entry on this node."""

    task: Task


def lineage_of(entry_id: str) -> int:
    """Return the number of the lineage of an entry's processes."""
    return number_lineage("entry", entry_id)


def _in_order(state: State) -> list[Entry]:
    """Return the entries in the order in which they run, without entries of other runlevels."""
    init = state.init
    if init.shutdown and init.is_going_down:
        stopping = init.shutdown.phase is ShutdownPhase.STOPPING and not are_held(
            state.services, state.view, kind=Kind.UNIT
        )
        return [entry for entry in init.entries if stopping and entry.action == "shutdown"]
    first = [entry for entry in init.entries if entry.action == "sysinit"]
    boot = [e for e in init.entries if e.action in BEFORE and e.action != "sysinit"]
    level = [e for e in init.entries if e.action in IN_LEVEL and e.is_in(init.level)]
    return first + boot + level


def _is_waited_for(entry: Entry) -> bool:
    return entry.action in (*WAITED, "shutdown")


def _make_task(state: State, entry: Entry, node: int) -> Task:
    mark = state.init.mark_for(entry, node, state.view.boot_of(node))
    digest = hashlib.sha256(entry.command.encode()).hexdigest()[:8]
    # An entry that lasts through a change of runlevel keeps its key.
    turn = "" if entry.action in (*BEFORE, "respawn") else f"{state.init.turn}."
    return Task(f"{entry.id}.{turn}{digest}", entry, mark)


def list_tasks(state: State, node: int) -> tuple[Task, ...]:
    """Return the tasks that `node` runs now. A task that init waits for comes last."""
    if state.view.state_of(node) is not NodeState.UP or not state.init.level:
        return ()
    tasks = []
    for entry in _in_order(state):
        ours = entry.is_for(node, state.view.init_node)
        task = _make_task(state, entry, node)
        if task.mark in state.init.done:
            continue
        if ours:
            tasks.append(task)
        # Every node waits for an entry that runs once in the cluster.
        if _is_waited_for(entry) and (ours or entry.is_of_cluster):
            break
    return tuple(tasks)


def list_lasting(state: State, node: int) -> frozenset[str]:
    """Return the keys of jobs that keep running on `node` while init waits for another entry."""
    if state.view.state_of(node) is not NodeState.UP:
        return frozenset()
    tasks = [
        _make_task(state, entry, node)
        for entry in _in_order(state)
        if entry.is_for(node, state.view.init_node)
    ]
    return frozenset(task.key for task in tasks if task.respawns)


def list_orders(state: State, node: int, runs: Mapping[str, EntryRun]) -> dict[str, Order]:
    """Return the orders for `node`, by ID. No entry starts before the unwanted ones have ended."""
    tasks = list_tasks(state, node)
    unlisted = {run.task.key for run in runs.values()} - {task.key for task in tasks}
    unwanted = unlisted and unlisted - list_lasting(state, node)
    stops = {
        name: STOP
        for name, run in runs.items()
        if run.task.key in unwanted or not run.status.wanted
    }
    return stops or {task.entry.id: START for task in tasks if task.entry.id not in runs}


def list_nodes(state: State, entry_id: str) -> list[int]:
    """Return the members that are to run an entry whenever the entry runs."""
    view = state.view
    lines = (entry for entry in state.init.entries if entry.id == entry_id)
    return [node for line in lines for node in view.members if line.is_for(node, view.init_node)]


def is_through(state: State, *, actions: tuple[str, ...]) -> bool:
    """Return whether all waited-for entries with one of `actions` have run on all their nodes.

    Only members count.
    """
    view = state.view
    return all(
        state.init.mark_for(entry, node, view.boot_of(node)) in state.init.done
        for entry in state.init.entries
        if entry.action in actions and _is_waited_for(entry)
        for node in view.members
        if entry.is_for(node, view.init_node)
    )
