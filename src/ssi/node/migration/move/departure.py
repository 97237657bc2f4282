# SPDX-License-Identifier: GPL-2.0-or-later
"""The source's state of one migration, and its record for the next ssid. departures.py uses it."""

from __future__ import annotations

import dataclasses
import enum
import json
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from ssi.common import wire
from ssi.node.base.smallfiles import read_line
from ssi.node.migration.move.dumps import Dump, Dumps
from ssi.node.migration.move.protocol import Course
from ssi.node.migration.move.stages import Progress
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.ghost import GhostKind
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.relatives.children import Child
from ssi.node.process.table.bodies import Bodies
from ssi.node.process.table.kernel import LocalKernel

RECORD = "record"
"""A file next to the images with the state for the next ssid, written before the offer."""


class DepartureStage(enum.IntEnum):
    """The progress of a departure."""

    MOVES = enum.auto()
    CONTINUES = enum.auto()
    """The source tells the target to let the process run."""
    RUNS = enum.auto()
    """The target reports that the process runs."""
    STAYED = enum.auto()
    """The migration is over, and the process is still on the source."""
    LEFT = enum.auto()
    """The migration is over, and the process has left."""


class Plan(wire.Value):
    """What a migrating process leaves behind on this node: a ghost and its descriptors."""

    kind: GhostKind | str = ""
    """The kind of ghost that the old copy becomes; empty if the old copy is killed."""
    kept: Sequence[int] = ()
    """The descriptors that stay with that ghost."""
    halves: Sequence[int] = ()
    """The kept descriptors that are sockets."""
    owners: Sequence[tuple[int, str]] = ()
    """The node and ID of each intermediate ghost whose descriptors the process uses."""


@dataclasses.dataclass(slots=True, eq=False)
class Leaver:
    """One process of a departure."""

    pid: int
    start_time: int
    body: Cell[Body] | None
    """The process's body record; None for a process on its home node."""
    local_ghost: str
    """The ID of the ghost that the old copy becomes, unless it is killed."""
    plan: Plan = dataclasses.field(default_factory=Plan)
    children: Sequence[Child] = ()
    shared: Collection[int] = ()
    """The descriptors whose files or peers other processes had when the process was frozen."""

    @property
    def ghost(self) -> str:
        return self.body.now.id if self.body else self.local_ghost

    def dump(self) -> dict[str, object]:
        """Return the argument for `load`."""
        return {
            "pid": self.pid,
            "start_time": self.start_time,
            "body": self.body.now.id if self.body else "",
            "keeper": self.local_ghost,
            "plan": self.plan,
        }

    @classmethod
    def load(cls, saved: dict[str, Any], bodies: Bodies) -> Leaver:
        body, plan = bodies.get(saved["body"]), Plan(**saved["plan"])
        return cls(saved["pid"], saved["start_time"], body, saved["keeper"], plan)


@dataclasses.dataclass(slots=True, eq=False)
class Departure(Progress):
    """A leaving process and the descendants that go with it.

    They share one dump, one sequence of steps and one record, so a single write commits the
    migration for all of them.
    """

    dump: Dump
    target: int
    members: Sequence[Leaver]
    """The processes, parents first. The members of a tree are certain only after the freeze."""
    stage: enum.IntEnum = dataclasses.field(default=DepartureStage.MOVES, kw_only=True)
    resumed: bool = False
    """Whether an earlier ssid began this departure."""
    takes_place: bool = False
    """Whether the target gives up a child proxy, so that the parent sees a failure as an exit."""
    processes: ProcessSet | None = None
    """The inspection of the frozen members."""
    opened: Mapping[int, Collection[tuple[int, str]]] = dataclasses.field(default_factory=dict)
    """The members' descriptors before the freeze."""
    course: Course = dataclasses.field(default_factory=Course)

    @property
    def scope(self) -> Scope:
        return self.dump.scope

    @property
    def first(self) -> Leaver:
        """The only member whose parent stays behind."""
        return self.members[0]

    @property
    def descendants(self) -> Sequence[Leaver]:
        return self.members[1:]

    @property
    def pids(self) -> list[int]:
        return [member.pid for member in self.members]

    @property
    def bodies(self) -> list[Cell[Body]]:
        return [member.body for member in self.members if member.body]

    @property
    def returning(self) -> list[Cell[Body]]:
        """The descendants whose ghosts are on the target."""
        bodies = (member.body for member in self.descendants if member.body)
        return [body for body in bodies if body.now.home == self.target]

    @property
    def directory(self) -> Path:
        return self.dump.directory

    @property
    def move(self) -> str:
        return self.directory.name

    @property
    def goes_home(self) -> bool:
        """Whether the first member's ghost is on the target."""
        return self.first.body is not None and self.first.body.now.home == self.target

    @property
    def is_reversible(self) -> bool:
        """Whether the migration can still be undone if CRIU fails to release the processes."""
        return not self.bodies and not self.scope.has_descendants

    @property
    def continues(self) -> bool:
        """Whether the process continues on the target."""
        return self.stage in {DepartureStage.CONTINUES, DepartureStage.RUNS, DepartureStage.LEFT}

    def save(self, kernel: LocalKernel) -> None:
        """Record the departure for the next ssid."""
        saved = {
            "members": self.members,
            "target": self.target,
            "criu": self.dump.criu,
            "takes_place": self.takes_place,
            "scope": self.scope,
            "course": self.course.resumed,
        }
        kernel.write_line(self.directory / RECORD, wire.encode(saved))

    @classmethod
    def find(cls, directory: Path, bodies: Bodies, dumps: Dumps) -> Departure | None:
        """Return the departure that an earlier ssid has saved."""
        try:
            saved = json.loads(read_line(directory / RECORD))
        except (OSError, ValueError):
            return None
        members = [Leaver.load(one, bodies) for one in saved["members"]]
        first, scope = members[0], Scope(saved["scope"])
        return cls(
            dumps.resume(first.pid, scope, first.start_time, directory, saved["criu"]),
            saved["target"],
            members,
            resumed=True,
            takes_place=saved["takes_place"],
            course=wire.load(Course, saved["course"]),
        )
