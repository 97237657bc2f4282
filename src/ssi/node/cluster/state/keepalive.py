# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive's replicated state: registered programs, and the operations on their slots."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from typing import Annotated

from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.cluster.state.operation import Operation, Positive
from ssi.node.cluster.state.program import KeptProgram, Spread
from ssi.node.cluster.state.slots import ENDS, MAX_SLOTS, UNKNOWN, Mode, Slot, SlotState
from ssi.node.cluster.state.view import NodeState, View

SlotCount = Annotated[int, range(1, MAX_SLOTS + 1)]


class Keepalive(Record):
    """Keepalive's state. `revision` grows with each change that outlives the cluster's life."""

    mode: Mode = Mode.ON
    most: SlotCount = MAX_SLOTS
    programs: Mapping[str, KeptProgram] = dataclasses.field(default_factory=dict)
    """The programs by their names."""
    slots: tuple[Slot, ...] = ()
    runs: Natural = 0
    revision: Natural = 0
    """0 until the init node has read the registrations."""
    saved: Natural = 0
    """The revision that is on the root."""

    def program_of(self, slot: Slot) -> KeptProgram:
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
            other
            for other in self.slots
            if other.number != slot.number and self.program_of(other).group == group
        )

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


def _find_held(now: Keepalive, run: int) -> Slot | None:
    slot = now.find_run(run)
    return slot if slot and slot.boot else None


class RecordLoaded(Operation[Keepalive], kind="load"):
    """The init node has read the registrations of the cluster's last life."""

    stored: Keepalive

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        if now.revision:
            return now
        return dataclasses.replace(self.stored, runs=0, revision=1, saved=1).tidy()


class Register(Operation[Keepalive], kind="register"):
    """Add programs and their slots, all or none."""

    STORES = True

    programs: Sequence[KeptProgram]
    slots: Sequence[Slot]

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        groups = {program.group for program in now.programs.values() if program.group}
        if not now.revision or len(now.slots) + len(self.slots) > now.most:
            return now
        if any(one.name in now.programs or one.group in groups for one in self.programs):
            return now
        programs = {**now.programs, **{one.name: one for one in self.programs}}
        grown = dataclasses.replace(now, programs=programs, revision=now.revision + 1)
        for slot in self.slots:
            grown = grown.add(slot)
        return grown.tidy()


class Grow(Operation[Keepalive], kind="grow"):
    """Add an instance, up to `count`, to a program that runs on each node."""

    program: str
    count: Positive

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        mine = [slot for slot in now.slots if slot.program == self.program]
        if len(mine) >= self.count or any(slot.state is SlotState.LEAVING for slot in mine):
            return now
        if len(now.slots) >= now.most or self.program not in now.programs:
            return now
        return dataclasses.replace(now, revision=now.revision + 1).add(Slot(0, self.program))


class Place(Operation[Keepalive], kind="place"):
    """Give a slot to a node, which starts or follows the process; `run` is the previous run."""

    slot: Positive
    run: Natural
    node: NodeNumber
    boot: str
    follow: bool = False

    def apply(self, now: Keepalive, view: View) -> Keepalive:
        slot = next((slot for slot in now.slots if slot.number == self.slot), None)
        if slot is None or slot.run != self.run or slot.is_held(view) or now.mode is not Mode.ON:
            return now
        if slot.state in {*ENDS, SlotState.DOWN}:
            return now
        if view.state_of(self.node) is not NodeState.UP or view.boot_of(self.node) != self.boot:
            return now
        if self.follow:
            state, pid = SlotState.OK, slot.pid
        else:
            state = SlotState.START if slot.state is SlotState.START else SlotState.RESPAWN
            pid = 0
        return _add_run(now, dataclasses.replace(slot, state=state, pid=pid), self.node, self.boot)


class Moved(Operation[Keepalive], kind="moved"):
    """Give a slot to the node to which its process has moved; a new run follows the process."""

    run: Positive
    node: NodeNumber
    boot: str

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        slot = _find_held(now, self.run)
        return _add_run(now, slot, self.node, self.boot) if slot else now


class Started(Operation[Keepalive], kind="started"):
    """Record the process of a run."""

    run: Positive
    pid: Positive
    start_time: Natural
    state: SlotState
    time: float

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        if self.state not in {SlotState.OK, SlotState.DAEMONIZE}:
            raise ProtocolError(f"a process that starts in the state {self.state}")
        slot = _find_held(now, self.run)
        if slot is None:
            return now
        return now.put(
            dataclasses.replace(
                slot,
                state=slot.state if slot.state in ENDS else self.state,
                pid=self.pid,
                start_time=self.start_time,
                started=slot.started if slot.pid and slot.started else self.time,
            )
        )


class Ended(Operation[Keepalive], kind="ended"):
    """Record the end of a run; `left` if the end was requested, or caused by the run's node."""

    run: Positive
    status: Annotated[int, range(UNKNOWN, 256)]
    time: float
    left: bool

    def apply(self, now: Keepalive, view: View) -> Keepalive:
        slot = _find_held(now, self.run)
        if slot is None:
            return now
        free = dataclasses.replace(slot, boot="", pid=0, start_time=0)
        match slot.state:
            case SlotState.LEAVING:
                return now.remove({slot.number})
            case SlotState.ENDING:
                return now.put(dataclasses.replace(free, state=SlotState.DOWN))
        if slot.state is SlotState.SHUTDOWN or self.left:
            return now.put(dataclasses.replace(free, state=SlotState.DEAD))
        program = now.program_of(slot)
        ended = _judge(free, program, self.status, self.time)
        if not slot.start_time or self.time - slot.started < program.respawn_s:
            # A program that ends within its respawn time waits that long for its restart.
            ended = dataclasses.replace(ended, wait_until=self.time + program.respawn_s)
        left = now.put(ended)
        return _end_mates(left, ended, view) if program.critical else left


class Drop(Operation[Keepalive], kind="drop"):
    """Deregister slots; with `kill` their programs are stopped first."""

    slots: frozenset[Positive]
    kill: bool

    def apply(self, now: Keepalive, view: View) -> Keepalive:
        # A program that runs on each node is deregistered as a whole.
        whole = {
            slot.program
            for slot in now.slots
            if slot.number in self.slots and now.program_of(slot).spread is Spread.EACH
        }
        numbers = self.slots | {slot.number for slot in now.slots if slot.program in whole}
        held = {slot.number for slot in now.slots if self.kill and slot.is_held(view)} & numbers
        return now.order(held, view, SlotState.LEAVING, None).remove(numbers - held)


class Clear(Operation[Keepalive], kind="clear"):
    """Forget errors, and restart programs that are down; with `kill` also running programs."""

    slots: frozenset[Positive]
    kill: bool

    def apply(self, now: Keepalive, view: View) -> Keepalive:
        cleared = now
        # A program that is down with its group restarts with the group.
        mates = {m.number for s in now.slots if s.number in self.slots for m in now.mates_of(s)}
        for slot in now.slots:
            if slot.number in self.slots or (slot.number in mates and slot.state is SlotState.DOWN):
                state = SlotState.START if slot.state is SlotState.DOWN else slot.state
                cleared = cleared.put(
                    dataclasses.replace(
                        slot, state=state, errors=0, first_died=0.0, wait_until=0.0, rejected=()
                    )
                )
        return cleared.order(self.slots if self.kill else (), view, SlotState.SHUTDOWN, None)


class SetMode(Operation[Keepalive], kind="mode"):
    """Start or stop keepalive; with `kill` all programs are stopped."""

    mode: Mode
    kill: bool

    def apply(self, now: Keepalive, view: View) -> Keepalive:
        changed = dataclasses.replace(now, mode=self.mode, revision=now.revision + 1)
        numbers = {slot.number for slot in now.slots if self.kill}
        return changed.order(numbers, view, SlotState.SHUTDOWN, None)


class Limit(Operation[Keepalive], kind="limit"):
    """Set the number of slots."""

    most: SlotCount

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        return dataclasses.replace(now, most=self.most, revision=now.revision + 1)


class RecordSaved(Operation[Keepalive], kind="saved"):
    """The init node has written a revision to the root."""

    revision: Positive

    def apply(self, now: Keepalive, _: View) -> Keepalive:
        return dataclasses.replace(now, saved=max(now.saved, self.revision))


def _add_run(now: Keepalive, slot: Slot, node: int, boot: str) -> Keepalive:
    placed = dataclasses.replace(slot, run=now.runs + 1, node=node, boot=boot, start_time=0)
    return dataclasses.replace(now.put(placed), runs=now.runs + 1)


def _end_mates(now: Keepalive, slot: Slot, view: View) -> Keepalive:
    """Stop a critical member's whole group, which restarts or stays down with that member."""
    down = slot.state is SlotState.DOWN
    numbers = {mate.number for mate in now.mates_of(slot)}
    state, idle = (SlotState.ENDING, SlotState.DOWN) if down else (SlotState.SHUTDOWN, None)
    return now.order(numbers, view, state, idle)


def _judge(slot: Slot, program: KeptProgram, status: int, time: float) -> Slot:
    """Return the slot after an unrequested end of its program."""
    anew = not slot.errors or time - slot.first_died > program.probation_s
    errors = 1 if anew else slot.errors + 1
    too_many = errors >= program.max_errors
    refused = (*(node for node in slot.rejected if node != slot.node), slot.node)
    return dataclasses.replace(
        slot,
        errors=errors,
        first_died=time if anew else slot.first_died,
        last_died=time,
        state=SlotState.DOWN if too_many or status == program.down else SlotState.DEAD,
        rejected=refused if status == program.reject else (),
    )
