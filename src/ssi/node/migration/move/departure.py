# SPDX-License-Identifier: GPL-2.0-or-later
"""One process that leaves this node."""

from __future__ import annotations

import dataclasses
import enum
import json
from collections.abc import Collection, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.node.base.smallfiles import read_line
from ssi.node.migration.move.dumps import Dump, Dumps
from ssi.node.migration.move.protocol import Course
from ssi.node.migration.move.stages import Progress
from ssi.node.process.bodies import Bodies
from ssi.node.process.family import Child
from ssi.node.process.kernel import LocalKernel
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.ghost import Kind
from ssi.node.process.lifecycle.table import Cell

RECORD = "record"
"""A file beside the images: the state for the next ssid, from when the target is asked."""


class Stage(enum.IntEnum):
    """The progress of a departure."""

    MOVES = enum.auto()
    CONTINUES = enum.auto()
    """The source tells the target to let the process run."""
    RUNS = enum.auto()
    """The target reports that the process runs."""
    STAYED = enum.auto()
    """The move is over: the process is still on the source."""
    LEFT = enum.auto()
    """The move is over: the process has left."""


class Plan(wire.Value):
    """The ghost and the descriptors that a leaving process leaves on this node."""

    kind: Kind | str = ""
    """The kind of ghost that the process becomes; empty: the process ends here."""
    kept: Sequence[int] = ()
    """The descriptors that stay with that ghost."""
    halves: Sequence[int] = ()
    """The kept descriptors that are sockets."""
    owners: Sequence[tuple[int, str]] = ()
    """Node and id of the remnants whose descriptors the process uses."""


@dataclasses.dataclass(slots=True, eq=False)
class Departure(Progress):
    """One process on its way."""

    dump: Dump
    target: int
    body: Cell[Body] | None
    """The process as a body of this node; None for a process at home."""
    keeper: str
    """The id of the ghost that the process becomes here, unless the process is killed."""
    stage: enum.IntEnum = dataclasses.field(default=Stage.MOVES, kw_only=True)
    resumed: bool = False
    """An earlier ssid began this departure."""
    takes_place: bool = False
    """The target gives up a placeholder: if the restore fails, the parent sees the process end."""
    children: Sequence[Child] = ()
    shared: Collection[int] = ()
    """The descriptors whose files or peers other processes had when the process was frozen."""
    plan: Plan = dataclasses.field(default_factory=Plan)
    course: Course = dataclasses.field(default_factory=Course)

    @property
    def pid(self) -> int:
        return self.dump.pid

    @property
    def directory(self) -> Path:
        return self.dump.directory

    @property
    def move(self) -> str:
        return self.directory.name

    @property
    def ghost(self) -> str:
        return self.body.now.id if self.body else self.keeper

    @property
    def goes_home(self) -> bool:
        """Whether the ghost of the process is on the target."""
        return self.body is not None and self.body.now.home == self.target

    @property
    def continues(self) -> bool:
        """Whether the process goes on at the target."""
        return self.stage in {Stage.CONTINUES, Stage.RUNS, Stage.LEFT}

    def save(self, kernel: LocalKernel) -> None:
        """Record the departure for the next ssid."""
        saved = {
            "pid": self.pid,
            "start_time": self.dump.start_time,
            "target": self.target,
            "criu": self.dump.criu,
            "keeper": self.keeper,
            "takes_place": self.takes_place,
            "body": self.body.now.id if self.body else "",
            "plan": self.plan,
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
        dump = dumps.resume(saved["pid"], saved["start_time"], directory, saved["criu"])
        return cls(
            dump,
            saved["target"],
            bodies.get(saved["body"]),
            saved["keeper"],
            resumed=True,
            takes_place=saved["takes_place"],
            plan=Plan(**saved["plan"]),
            course=wire.load(Course, saved["course"]),
        )
