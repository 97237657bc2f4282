# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's one init: its entries, runlevel, finished entries, and a shutdown under way."""

from __future__ import annotations

import dataclasses
import enum

from ssi.common.errors import ProtocolError
from ssi.common.wire import Natural, Record
from ssi.node.cluster.state.inittab import BEFORE, LEVELS, WAITED, Entry
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.view import View


class How(enum.StrEnum):
    """The nodes' action at the end of a shutdown."""

    POWEROFF = "poweroff"
    HALT = "halt"
    REBOOT = "reboot"


class ShutdownPhase(enum.StrEnum):
    """How far a shutdown is."""

    PLANNED = "planned"
    STOPPING = "stopping"
    """Services end; entries with the action shutdown run."""
    LEAVING = "leaving"
    """Every node leaves."""


class Shutdown(Record):
    """The cluster is to go down at `time`, a Unix time in seconds."""

    how: How
    time: float
    by: str
    text: str
    phase: ShutdownPhase


class Mark(Record):
    """An entry that has been run to its end: on which node (0: for the cluster), in which life."""

    entry: str
    node: Natural
    life: str


class Init(Record):
    """The state of the cluster's init."""

    entries: tuple[Entry, ...] = ()
    level: str = ""
    """Empty until inittab.ssi has been read for the first time."""
    previous: str = ""
    turn: Natural = 0
    """Grows with each change of the runlevel."""
    done: frozenset[Mark] = frozenset()
    shutdown: Shutdown | None = None

    @property
    def is_going_down(self) -> bool:
        """Whether a shutdown has begun, and is no longer only planned."""
        return self.shutdown is not None and self.shutdown.phase is not ShutdownPhase.PLANNED

    def mark_for(self, entry: Entry, node: int, boot: str) -> Mark:
        """Return the mark that says `entry` has been run, on `node` in its life `boot`."""
        life = [] if entry.is_of_cluster else [boot]
        if entry.action not in BEFORE:
            life.append(str(self.turn))
        return Mark(entry.id, 0 if entry.is_of_cluster else node, "/".join(life))

    def has_waited(self, view: View, node: int, *, with_level: bool) -> bool:
        """Return whether `node` has no entry of the boot, or of the runlevel, left to wait for."""
        return all(
            self.mark_for(entry, node, view.boot_of(node)) in self.done
            for entry in self.entries
            if entry.action in WAITED
            and (entry.action in BEFORE or (with_level and entry.is_in(self.level)))
            and (entry.is_of_cluster or entry.is_for(node, view.init_node))
        )


def _check_level(level: str) -> str:
    if level not in set(LEVELS):
        raise ProtocolError(f"{level!r:.40} is no runlevel")
    return level


class SetEntries(Operation[Init], kind="inittab"):
    """A node has read inittab.ssi; `level` counts only the first time."""

    entries: tuple[Entry, ...]
    level: str

    def apply(self, now: Init, _: View) -> Init:
        level = now.level or _check_level(self.level)
        return dataclasses.replace(now, entries=self.entries, level=level)


class SetLevel(Operation[Init], kind="level"):
    """Enter a runlevel."""

    level: str

    def apply(self, now: Init, _: View) -> Init:
        if _check_level(self.level) == now.level:
            return now
        # Marks of the level that was left mean nothing any more.
        kinds = {entry.id: entry.action for entry in now.entries}
        done = frozenset(mark for mark in now.done if kinds.get(mark.entry) in BEFORE)
        return dataclasses.replace(
            now, level=self.level, previous=now.level, turn=now.turn + 1, done=done
        )


class Ran(Operation[Init], kind="ran"):
    """An entry has run to its end."""

    mark: Mark

    def apply(self, now: Init, view: View) -> Init:
        living = {*view.boots.values()}
        ended = {m for m in now.done if m.node and m.life.partition("/")[0] not in living}
        return dataclasses.replace(now, done=now.done - ended | {self.mark})


class SetShutdown(Operation[Init], kind="shutdown"):
    """Plan a shutdown, or cancel it by None. A shutdown that has begun stays as it is."""

    shutdown: Shutdown | None

    def apply(self, now: Init, _: View) -> Init:
        if now.is_going_down:
            return now
        return dataclasses.replace(now, shutdown=self.shutdown)


class SetPhase(Operation[Init], kind="phase"):
    """Advance the shutdown."""

    phase: ShutdownPhase

    def apply(self, now: Init, _: View) -> Init:
        order = list(ShutdownPhase)
        if not now.shutdown or order.index(self.phase) <= order.index(now.shutdown.phase):
            return now
        shutdown = dataclasses.replace(now.shutdown, phase=self.phase)
        return dataclasses.replace(now, shutdown=shutdown)
