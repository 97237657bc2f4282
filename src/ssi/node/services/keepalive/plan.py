# SPDX-License-Identifier: GPL-2.0-or-later
"""Where and when registered programs run, from the replicated state alone."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping

from ssi.node.base.marks import number_lineage
from ssi.node.cluster.state.keepalive import Ended, Grow, Keepalive, Place
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.program import KeptProgram, Policy, Spread
from ssi.node.cluster.state.services import Order
from ssi.node.cluster.state.slots import ENDS, Mode, Slot, SlotState
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import NodeState, View
from ssi.node.services.engine.lifecycle import Phase
from ssi.node.services.engine.plan import START, STOP

LEVELS = "2345"
"""The runlevels in which registered programs run."""

Step = Operation[Keepalive]


def is_time(state: State) -> bool:
    """Return whether registered programs may run now; otherwise keepalive stops them."""
    init = state.init
    return bool(init.level) and init.level in LEVELS and not init.is_going_down


def name_of(slot: Slot) -> str:
    """Return a slot's name as a service."""
    return f"{slot.program}.{slot.number}"


def list_given(state: State, node: int) -> dict[str, Slot]:
    """Return the slots that `node` has to run or to end, by name."""
    slots = state.keepalive.slots
    return {name_of(one): one for one in slots if one.node == node and one.is_held(state.view)}


def list_orders(state: State, node: int, phases: Mapping[str, Phase]) -> dict[str, Order]:
    """Return the orders for `node`, whose runs are in `phases`. Each run starts once."""
    may_run = state.view.state_of(node) is NodeState.UP and is_time(state)
    orders = {}
    for name, slot in list_given(state, node).items():
        if name not in phases:
            orders[name] = START
        # Only a run that has had its turn ends the processes that a former run has left.
        elif (slot.state in ENDS or not may_run) and phases[name] is not Phase.WAITING:
            orders[name] = STOP
    return orders


def list_steps(state: State, now: float) -> tuple[Step, ...]:
    """Return the steps that the init node proposes at the Unix time `now`."""
    keepalive = state.keepalive
    steps = list(_list_lost(keepalive, state.view))
    if keepalive.mode is not Mode.ON or not is_time(state):
        return tuple(steps)
    steps += _list_missing(keepalive, state.view)
    load = _count_programs(state)
    for slot in keepalive.slots:
        if not _is_due(keepalive, slot, state.view) or now < slot.wait_until:
            continue
        if node := choose_node(keepalive, slot, state.view, load):
            boot = state.view.boot_of(node)
            steps.append(Place(slot.number, slot.run, node, boot))
            load[node] += 1
            keepalive = keepalive.put(dataclasses.replace(slot, node=node, boot=boot))
    return tuple(steps)


def lineage_of(slot: Slot) -> int:
    """Return the number of the lineage that all runs of `slot` share."""
    return number_lineage("slot", slot.program, slot.number)


def find_moved(state: State, step: Place) -> Slot | None:
    """Return the slot that `step` takes from a dead node, if its process may have moved before."""
    slot = next((one for one in state.keepalive.slots if one.number == step.slot), None)
    if slot is None or not state.keepalive.program_of(slot).floats:
        return None
    return slot if slot.pid else None


def next_time(state: State, now: float) -> float | None:
    """Return when the next program has waited long enough, None if none waits."""
    times = [slot.wait_until for slot in state.keepalive.slots if slot.wait_until > now]
    return min(times, default=None)


def _list_lost(keepalive: Keepalive, view: View) -> Iterator[Step]:
    """Yield an "ended" step for each program that a dead node was to stop."""
    for slot in keepalive.slots:
        if slot.boot and slot.state in ENDS and not slot.is_held(view):
            yield Ended(slot.run, status=0, time=0.0, left=True)


def _list_missing(keepalive: Keepalive, view: View) -> Iterator[Step]:
    """A program that runs on each node has an instance for each."""
    for program in keepalive.programs.values():
        if program.spread is Spread.EACH:
            wanted = sum(program.may_run_on(node) for node in view.members)
            mine = [slot for slot in keepalive.slots if slot.program == program.name]
            leaves = any(slot.state is SlotState.LEAVING for slot in mine)
            if len(mine) < wanted and not leaves:
                yield Grow(program.name, len(mine) + 1)


def _is_due(keepalive: Keepalive, slot: Slot, view: View) -> bool:
    """Return whether `slot` is to be given to a node, sooner or later."""
    if slot.is_held(view) or slot.state in ENDS or slot.state is SlotState.DOWN:
        return False
    # A group that is being ended restarts as a whole.
    held = (mate for mate in keepalive.mates_of(slot) if mate.is_held(view))
    return not any(mate.state in ENDS or mate.node not in view.members for mate in held)


def _count_programs(state: State) -> dict[int, int]:
    """Return the number of programs on each member that has run its boot entries."""
    view = state.view
    load = {node: 0 for node in view.members if state.init.has_waited(view, node, with_level=False)}
    for slot in state.keepalive.slots:
        if slot.is_held(view) and slot.node in load:
            load[slot.node] += 1
    return load


def choose_node(
    keepalive: Keepalive, slot: Slot, view: View, load: Mapping[int, int]
) -> int | None:
    """Return the node that `slot` is for, None if there is none at present."""
    program = keepalive.program_of(slot)
    nodes = [n for n in _list_candidates(keepalive, slot, program, view) if n in load]
    if not nodes:
        return None
    mates = [mate.node for mate in keepalive.mates_of(slot) if mate.is_held(view)]
    if mates:
        return mates[0] if mates[0] in nodes else None
    if program.policy is Policy.LAST and slot.node in nodes:
        return slot.node
    if program.policy is Policy.ROUND_ROBIN and slot.run:
        return min(nodes, key=lambda node: (node <= slot.node, node))
    order = (program.favoured, *program.backups)
    return min(
        nodes,
        key=lambda node: (order.index(node) if node in order else len(order), load[node], node),
    )


def _list_candidates(
    keepalive: Keepalive, slot: Slot, program: KeptProgram, view: View
) -> list[int]:
    """Return the members that the slot's program may run on."""
    taken = set()
    if program.spread is not Spread.FREE:
        taken = {
            other.node
            for other in keepalive.slots
            if other.program == slot.program and other.number != slot.number and other.is_held(view)
        }
    nodes = [node for node in view.members if program.may_run_on(node) and node not in taken]
    if program.backups:
        nodes = [node for node in nodes if node in {program.favoured, *program.backups}]
    # Once the program has rejected all nodes, the first is tried again, up to the error limit.
    return [node for node in nodes if node not in slot.rejected] or [
        node for node in slot.rejected if node in nodes
    ][:1]
