# SPDX-License-Identifier: GPL-2.0-or-later
"""Computes from the replicated state what a drain does with a node's role, services and disks."""

from __future__ import annotations

from collections.abc import Iterator

from ssi.node.cluster.state.inittab import Entry
from ssi.node.cluster.state.mounts import FailoverDisk
from ssi.node.cluster.state.program import Spread
from ssi.node.cluster.state.runs import Active, Kind, Run
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Cordon, SetCordon
from ssi.node.services.drain.items import DrainItem, Fate
from ssi.node.services.engine import plan
from ssi.node.services.init.demand import find_entry
from ssi.node.services.keepalive import longjobs
from ssi.node.services.keepalive.demand import is_displaced, list_workers
from ssi.node.services.units import demand as units

NO_OTHER = "no other node can accept work"


def foresee(state: State, node: int) -> State:
    """Return the state as it would be right after `node` is marked as drained."""
    return state.apply(SetCordon(node, Cordon(is_drained=True), 0.0))


def _judge_line(state: State, line: Entry, name: str, node: int) -> DrainItem | None:
    if not line.is_of_cluster:
        others = set(plan.list_nodes(state, line)) - {node}
        if line.where == "all" or not all(map(state.view.is_drained, others)):
            return None  # the other nodes have their own
        return DrainItem(
            Fate.BLOCKS, "service", name, "/etc/inittab.ssi lists no other available node for it"
        )
    for other in set(plan.list_nodes(state, line)) - {node}:
        return DrainItem(Fate.RESTARTS, "service", name, node=other)
    return DrainItem(Fate.BLOCKS, "service", name, NO_OTHER)


def _judge_slot(state: State, run: Run) -> DrainItem | None:
    for one in state.services.list_instances(state.view):
        if one.run == run and one.program.spread is not Spread.EACH:
            program = one.program
            name = longjobs.describe(program) if program.saves else f"{program.path} (keepalive)"
            if is_displaced(state, one):
                first, *more = list_workers(state, one)
                return DrainItem(Fate.RESTARTS, "service", name, node=0 if more else first)
            return DrainItem(
                Fate.BLOCKS,
                "service",
                name,
                "its registration with keepalive allows no other available node",
            )
    return None


def _judge(state: State, run: Run) -> DrainItem | None:
    if run.kind is Kind.SLOT:
        return _judge_slot(state, run)
    if run.kind is Kind.UNIT:
        return _judge_line(state, units.find_where(state, run.name), run.name, run.node)
    line = find_entry(state, run.name)
    return _judge_line(state, line, f"{run.name} (inittab)", run.node) if line else None


def list_services(state: State, node: int) -> dict[Run, DrainItem]:
    """Return the services that a drained node still holds, except those that run on each node."""
    held = (one for one in state.runs.select(state.view) if one.node == node and one.holds)
    return {run: item for run in held if (item := _judge(state, run))}


def list_leaving(state: State, node: int) -> dict[Run, DrainItem]:
    """Return the services that a drained node has yet to stop."""
    return {
        run: one for run, one in list_services(state, node).items() if one.fate is Fate.RESTARTS
    }


def is_starting(state: State, former: Run) -> bool:
    """Return whether a service that a drained node has stopped has yet to start elsewhere."""
    if former.kind is Kind.UNIT:
        return any(units.is_starting(state, former.name, node) for node in state.view.members)
    runs = state.runs.select(state.view, former.kind, former.name)
    if former.kind is Kind.SLOT:
        slot = state.keepalive.find(former.name)
        return slot is not None and slot.is_wanted and not any(one.pid for one in runs)
    line = find_entry(state, former.name)
    return line is not None and line.action == "respawn" and not any(one.holds for one in runs)


def is_activating(state: State, former: Run) -> bool:
    """Return whether a node has begun to start again a unit that ran on the drained node."""
    if former.kind is not Kind.UNIT or former.pending:
        return False
    return any(one.pending for one in state.runs.select(state.view, Kind.UNIT, former.name))


def find_failure(state: State, former: Run) -> str:
    """Return why a service does not run on its new node, or ""."""
    slot = state.keepalive.find(former.name) if former.kind is Kind.SLOT else None
    if slot and not slot.is_wanted:
        return "keepalive has stopped restarting it; see `spawndaemon -L`"
    if not former.pending and is_starting(state, former):  # else it is a job, as a timer's
        return "it has not started on another node yet"
    for node in units.list_unit_nodes(state, former.name) if former.kind is Kind.UNIT else ():
        if (run := units.find_run(state, former.name, node)) and run.state is Active.FAILED:
            return f"it has failed on node{node}; see `systemctl status {former.name}`"
    return ""


def _judge_disk(state: State, disk: FailoverDisk) -> DrainItem:
    """Decide whether a disk can move.

    Unless inittab.ssi assigns services to the disk, any service of the node may need it.
    """
    name, other = disk.mount.target, disk.find_successor(state.view)
    if not other:
        return DrainItem(Fate.BLOCKS, "disk", name, "no other node can mount it")
    if not any(line.preferred == list(disk.nodes) for line in state.init.entries):
        for service in list_services(state, disk.holder).values():
            if service.node != other:
                where = ">".join(map(str, disk.nodes))
                reason = (
                    f"{service.name} might not move to the same node; give the disk's services "
                    f"@{where} in /etc/inittab.ssi"
                )
                return DrainItem(Fate.BLOCKS, "disk", name, reason)
    return DrainItem(Fate.MOVES, "disk", name, node=other)


def list_lineages(state: State, node: int) -> set[int]:
    """Return the numbers of the services that `node` runs.

    Processes that an ended service has left behind count as users' processes.
    """
    held = (one for one in state.runs.select(state.view) if one.node == node and one.holds)
    local = (line for line in state.init.entries if not line.is_of_cluster)
    names = [*((one.kind, one.name) for one in held), *((Kind.ENTRY, line.id) for line in local)]
    return {plan.lineage_of(*name) for name in names}


def list_roles(state: State, node: int) -> Iterator[DrainItem]:
    """Yield the init node's role and the disks that `node` has now."""
    view = foresee(state, node).view
    if state.view.init_node == node:
        name = "init, with the cluster addresses"
        if view.init_node == node:
            yield DrainItem(Fate.BLOCKS, "role", name, NO_OTHER)
        else:
            yield DrainItem(Fate.MOVES, "role", name, node=view.init_node or 0)
    for disk in state.mounts.disks:
        if disk.holder == node and disk.is_held(view):
            yield _judge_disk(foresee(state, node), disk)
    if state.mirror.list_whole(view) == [node]:
        yield DrainItem(Fate.BLOCKS, "disk", "/", "no other mirror disk is up to date")
