# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's one init: its entries, runlevel, finished entries, and a shutdown under way."""

from __future__ import annotations

import dataclasses
import enum

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message, Natural
from ssi.node.state.inittab import BEFORE, LEVELS, Entry
from ssi.node.state.view import View


class How(enum.StrEnum):
    """The nodes' action at the end of a shutdown."""

    POWEROFF = "poweroff"
    HALT = "halt"
    REBOOT = "reboot"


class Phase(enum.StrEnum):
    """How far a shutdown is."""

    PLANNED = "planned"
    STOPPING = "stopping"
    """Services end; entries with the action shutdown run."""
    LEAVING = "leaving"
    """Every node leaves."""


@dataclasses.dataclass(frozen=True, slots=True)
class Shutdown:
    """The cluster is to go down at `time`, a Unix time in seconds."""

    how: How
    time: float
    by: str
    text: str
    phase: Phase


@dataclasses.dataclass(frozen=True, slots=True)
class Mark:
    """An entry that has been run to its end: on which node (0: for the cluster), in which life."""

    entry: str
    node: Natural
    life: str


@dataclasses.dataclass(frozen=True, slots=True)
class Init:
    """The state of the cluster's init."""

    entries: tuple[Entry, ...] = ()
    level: str = ""
    """Empty until inittab.ssi has been read for the first time."""
    previous: str = ""
    turn: Natural = 0
    """Grows with each change of the runlevel."""
    done: frozenset[Mark] = frozenset()
    shutdown: Shutdown | None = None

    def mark_for(self, entry: Entry, node: int, boot: str) -> Mark:
        """Return the mark that says `entry` has been run, on `node` in its life `boot`."""
        life = [] if entry.is_of_cluster else [boot]
        if entry.action not in BEFORE:
            life.append(str(self.turn))
        return Mark(entry.id, 0 if entry.is_of_cluster else node, "/".join(life))

    def apply(self, message: Message, view: View) -> Init:
        """Return init's state after an operation, or raise ProtocolError."""
        operation = wire.get_text(message, "do")
        match operation:
            case "inittab":
                entries = wire.get(message, "entries", tuple[Entry, ...])
                level = self.level or wire.get_word(message, "level", list(LEVELS))
                return dataclasses.replace(self, entries=entries, level=level)
            case "level":
                return self._enter(wire.get_word(message, "level", list(LEVELS)))
            case "ran":
                return self._note(wire.load(Mark, message), view)
            case "shutdown":
                return self._plan(wire.load(Shutdown, message))
            case "cancel":
                return self._plan(None)
            case "phase":
                return self._go_on(wire.get(message, "phase", Phase))
            case _:
                raise ProtocolError(f"unknown operation {operation!r:.40}")

    def _plan(self, shutdown: Shutdown | None) -> Init:
        # A shutdown that has begun cannot be cancelled or replaced.
        if self.shutdown and self.shutdown.phase is not Phase.PLANNED:
            return self
        return dataclasses.replace(self, shutdown=shutdown)

    def _enter(self, level: str) -> Init:
        if level == self.level:
            return self
        # Marks of the level that was left say nothing any more.
        kinds = {entry.id: entry.action for entry in self.entries}
        kept = frozenset(mark for mark in self.done if kinds.get(mark.entry) in BEFORE)
        return dataclasses.replace(
            self, level=level, previous=self.level, turn=self.turn + 1, done=kept
        )

    def _note(self, mark: Mark, view: View) -> Init:
        living = {view.boot_of(node) for node in view.alive}
        kept = {m for m in self.done if m.node == 0 or m.life.partition("/")[0] in living}
        return dataclasses.replace(self, done=frozenset({*kept, mark}))

    def _go_on(self, phase: Phase) -> Init:
        order = list(Phase)
        if not self.shutdown or order.index(phase) <= order.index(self.shutdown.phase):
            return self
        shutdown = dataclasses.replace(self.shutdown, phase=phase)
        return dataclasses.replace(self, shutdown=shutdown)
