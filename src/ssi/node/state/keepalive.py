# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive's replicated state: registered programs, and the operations on their slots."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Mapping
from typing import Annotated

from ssi.common import wire
from ssi.common.wire import Message, Natural
from ssi.node.state.program import Program, Spread
from ssi.node.state.slots import ENDS, MAX_SLOTS, UNKNOWN, Mode, Slot, SlotState
from ssi.node.state.view import LIMIT, NodeState, View


@dataclasses.dataclass(frozen=True, slots=True)
class Keepalive:
    """Keepalive's state. `revision` grows with each change that outlives the cluster's life."""

    mode: Mode = Mode.ON
    most: Annotated[int, range(1, MAX_SLOTS + 1)] = MAX_SLOTS
    programs: Mapping[str, Program] = dataclasses.field(default_factory=dict)
    """The programs by their names."""
    slots: tuple[Slot, ...] = ()
    runs: Natural = 0
    revision: Natural = 0
    """0 until the init node has read the registrations."""
    saved: Natural = 0
    """The revision that is on the root."""

    def program_of(self, slot: Slot) -> Program:
        """Return the program of `slot`."""
        return self.programs[slot.program]

    def find_run(self, run: int) -> Slot | None:
        """Return the slot whose present run has that number."""
        return next((slot for slot in self.slots if slot.run == run), None)

    def mates_of(self, slot: Slot) -> tuple[Slot, ...]:
        """Return the other slots in the group of `slot`."""
        group = self.program_of(slot).group
        if not group:
            return ()
        return tuple(
            other for other in self.slots
            if other.number != slot.number and self.program_of(other).group == group
        )  # fmt: skip

    def apply(self, message: Message, view: View) -> Keepalive:
        """Return the state after an operation, or raise ProtocolError."""
        operation = wire.get_word(message, "do", _OPERATIONS.keys())
        return _OPERATIONS[operation](self, message, view)

    # -- slots -----------------------------------------------------------------------------------

    def put(self, slot: Slot) -> Keepalive:
        """Return the state with `slot` in place of the slot of that number."""
        slots = tuple(slot if slot.number == other.number else other for other in self.slots)
        return dataclasses.replace(self, slots=slots)

    def add(self, slot: Slot) -> Keepalive:
        """Return the state with one more slot, which gets the lowest free number."""
        used = {other.number for other in self.slots}
        number = next(number for number in range(1, MAX_SLOTS + 2) if number not in used)
        runs = self.runs + bool(slot.pid)
        slot = dataclasses.replace(slot, number=number, run=runs if slot.pid else 0)
        slots = tuple(sorted((*self.slots, slot), key=lambda slot: slot.number))
        return dataclasses.replace(self, slots=slots, runs=runs)

    def remove(self, numbers: Collection[int]) -> Keepalive:
        """Return the state without the slots of these numbers."""
        slots = tuple(slot for slot in self.slots if slot.number not in numbers)
        if slots == self.slots:
            return self
        return dataclasses.replace(self, slots=slots, revision=self.revision + 1).tidy()

    def tidy(self) -> Keepalive:
        """Forget programs without a slot, and slots without a program."""
        slots = tuple(slot for slot in self.slots if slot.program in self.programs)
        used = {slot.program for slot in slots}
        programs = {name: self.programs[name] for name in self.programs if name in used}
        return dataclasses.replace(self, programs=programs, slots=slots)

    def order(
        self, numbers: Collection[int], view: View, state: SlotState, idle: SlotState | None
    ) -> Keepalive:
        """Order slots to end by setting `state`; a slot that no node holds becomes `idle`."""
        ordered = self
        for slot in self.slots:
            if slot.number in numbers and slot.state is not SlotState.LEAVING:
                then = state if slot.is_held(view) else idle or slot.state
                ordered = ordered.put(dataclasses.replace(slot, state=then))
        return ordered


def _find_slot(now: Keepalive, message: Message) -> Slot | None:
    number = wire.get_int(message, "slot", 1, LIMIT)
    return next((slot for slot in now.slots if slot.number == number), None)


def _find_held(now: Keepalive, message: Message) -> Slot | None:
    slot = now.find_run(wire.get_int(message, "run", 1, LIMIT))
    return slot if slot and slot.boot else None


def _load(now: Keepalive, message: Message, _: View) -> Keepalive:
    if now.revision:
        return now
    read = wire.load(Keepalive, {**message, "runs": 0, "revision": 1, "saved": 1})
    return read.tidy()


def _register(now: Keepalive, message: Message, _: View) -> Keepalive:
    fresh = wire.get(message, "programs", Mapping[str, Program])
    groups = {program.group for program in now.programs.values() if program.group}
    wanted = wire.get(message, "slots", tuple[Slot, ...])
    if not now.revision or len(now.slots) + len(wanted) > now.most:
        return now
    if any(name in now.programs or fresh[name].group in groups for name in fresh):
        return now
    grown = dataclasses.replace(now, programs={**now.programs, **fresh}, revision=now.revision + 1)
    for slot in wanted:
        grown = grown.add(slot)
    return grown.tidy()


def _grow(now: Keepalive, message: Message, _: View) -> Keepalive:
    """Add an instance, up to `count`, to a program that runs on each node."""
    name, count = wire.get_text(message, "program"), wire.get_int(message, "count", 1, LIMIT)
    mine = [slot for slot in now.slots if slot.program == name]
    if any(slot.state is SlotState.LEAVING for slot in mine):
        return now
    if len(mine) >= count or len(now.slots) >= now.most or name not in now.programs:
        return now
    grown = dataclasses.replace(now, revision=now.revision + 1)
    return grown.add(Slot(0, name))


def _place(now: Keepalive, message: Message, view: View) -> Keepalive:
    """Give a slot to a node, which starts or follows the process; `run` is the previous run."""
    slot = _find_slot(now, message)
    node, boot = wire.get_int(message, "node", 1, LIMIT), wire.get_text(message, "boot")
    run = wire.get_int(message, "run", 0, LIMIT)
    if slot is None or slot.run != run or slot.is_held(view) or now.mode is not Mode.ON:
        return now
    if slot.state in {*ENDS, SlotState.DOWN}:
        return now
    if view.state_of(node) is not NodeState.UP or view.boot_of(node) != boot:
        return now
    if wire.get_flag(message, "follow"):
        state, pid = SlotState.OK, slot.pid
    else:
        state = SlotState.START if slot.state is SlotState.START else SlotState.RESPAWN
        pid = 0
    placed = dataclasses.replace(
        slot, state=state, run=now.runs + 1, node=node, boot=boot, pid=pid, begun=0
    )
    return dataclasses.replace(now.put(placed), runs=now.runs + 1)


def _follow(now: Keepalive, message: Message, _: View) -> Keepalive:
    """Give a slot to the node to which its process has moved; a new run follows the process."""
    slot = _find_held(now, message)
    if slot is None:
        return now
    node, boot = wire.get_int(message, "node", 1, LIMIT), wire.get_text(message, "boot")
    moved = dataclasses.replace(slot, run=now.runs + 1, node=node, boot=boot, begun=0)
    return dataclasses.replace(now.put(moved), runs=now.runs + 1)


def _start(now: Keepalive, message: Message, _: View) -> Keepalive:
    """Record the process of a run."""
    slot = _find_held(now, message)
    if slot is None:
        return now
    state = SlotState(wire.get_word(message, "state", [SlotState.OK, SlotState.DAEMONIZE]))
    return now.put(dataclasses.replace(
        slot, state=slot.state if slot.state in ENDS else state,
        pid=wire.get_int(message, "pid", 1, LIMIT),
        begun=wire.get_int(message, "begun", 0, LIMIT),
        started=slot.started if slot.pid and slot.started else wire.get_number(message, "time"),
    ))  # fmt: skip


def _end(now: Keepalive, message: Message, view: View) -> Keepalive:
    """Record the end of a run; `left` if the end was requested, or caused by the run's node."""
    slot = _find_held(now, message)
    if slot is None:
        return now
    free = dataclasses.replace(slot, boot="", pid=0, begun=0)
    match slot.state:
        case SlotState.LEAVING:
            return now.remove({slot.number})
        case SlotState.ENDING:
            return now.put(dataclasses.replace(free, state=SlotState.DOWN))
    if slot.state is SlotState.SHUTDOWN or wire.get_flag(message, "left"):
        return now.put(dataclasses.replace(free, state=SlotState.DEAD))
    program, time = now.program_of(slot), wire.get_number(message, "time")
    ended = _judge(free, program, wire.get_int(message, "status", UNKNOWN, 255), time)
    if not slot.begun or time - slot.started < program.respawn_s:
        # A program that ends within its respawn time waits that long for its restart.
        ended = dataclasses.replace(ended, wait_until=time + program.respawn_s)
    left = now.put(ended)
    return _end_mates(left, ended, view) if program.critical else left


def _drop(now: Keepalive, message: Message, view: View) -> Keepalive:
    """Deregister slots; with `kill` their programs are stopped first."""
    numbers = set(wire.get_ints(message, "slots", 1, LIMIT))
    # A program that runs on each node is deregistered as a whole.
    whole = {
        slot.program for slot in now.slots
        if slot.number in numbers and now.program_of(slot).spread is Spread.EACH
    }  # fmt: skip
    numbers |= {slot.number for slot in now.slots if slot.program in whole}
    kill = wire.get_flag(message, "kill")
    held = {slot.number for slot in now.slots if kill and slot.is_held(view)} & numbers
    ordered = now.order(held, view, SlotState.LEAVING, None)
    return ordered.remove(numbers - held)


def _clear(now: Keepalive, message: Message, view: View) -> Keepalive:
    """Forget errors, and restart programs that are down; with `kill` also running programs."""
    numbers = set(wire.get_ints(message, "slots", 1, LIMIT))
    cleared = now
    # A program that is down with its group restarts with the group.
    mates = {m.number for s in now.slots if s.number in numbers for m in now.mates_of(s)}
    for slot in now.slots:
        if slot.number in numbers or (slot.number in mates and slot.state is SlotState.DOWN):
            state = SlotState.START if slot.state is SlotState.DOWN else slot.state
            cleared = cleared.put(dataclasses.replace(
                slot, state=state, errors=0, first_died=0.0, wait_until=0.0, rejected=()
            ))  # fmt: skip
    if wire.get_flag(message, "kill"):
        return cleared.order(numbers, view, SlotState.SHUTDOWN, None)
    return cleared


def _set_mode(now: Keepalive, message: Message, view: View) -> Keepalive:
    mode = Mode(wire.get_word(message, "mode", list(Mode)))
    changed = dataclasses.replace(now, mode=mode, revision=now.revision + 1)
    if not wire.get_flag(message, "kill"):
        return changed
    return changed.order({s.number for s in now.slots}, view, SlotState.SHUTDOWN, None)


def _limit(now: Keepalive, message: Message, _: View) -> Keepalive:
    most = wire.get_int(message, "most", 1, MAX_SLOTS)
    return dataclasses.replace(now, most=most, revision=now.revision + 1)


def _note_saved(now: Keepalive, message: Message, _: View) -> Keepalive:
    revision = wire.get_int(message, "revision", 1, LIMIT)
    return dataclasses.replace(now, saved=max(now.saved, revision))


def _end_mates(now: Keepalive, slot: Slot, view: View) -> Keepalive:
    """Stop a critical member's whole group, which restarts or stays down with that member."""
    down = slot.state is SlotState.DOWN
    numbers = {mate.number for mate in now.mates_of(slot)}
    state, idle = (SlotState.ENDING, SlotState.DOWN) if down else (SlotState.SHUTDOWN, None)
    return now.order(numbers, view, state, idle)


def _judge(slot: Slot, program: Program, status: int, time: float) -> Slot:
    """Return the slot after an unrequested end of its program."""
    anew = not slot.errors or time - slot.first_died > program.probation_s
    errors = 1 if anew else slot.errors + 1
    too_many = errors >= program.max_errors
    refused = (*(node for node in slot.rejected if node != slot.node), slot.node)
    return dataclasses.replace(
        slot, errors=errors, first_died=time if anew else slot.first_died, last_died=time,
        state=SlotState.DOWN if too_many or status == program.down else SlotState.DEAD,
        rejected=refused if status == program.reject else (),
    )  # fmt: skip


_OPERATIONS: dict[str, Callable[[Keepalive, Message, View], Keepalive]] = {
    "load": _load, "register": _register, "grow": _grow, "place": _place, "started": _start,
    "ended": _end, "drop": _drop, "clear": _clear, "mode": _set_mode, "limit": _limit,
    "saved": _note_saved, "moved": _follow,
}  # fmt: skip
