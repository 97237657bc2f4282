# SPDX-License-Identifier: GPL-2.0-or-later
"""One process that leaves this node."""

from __future__ import annotations

import dataclasses
import enum
import json
import secrets
from collections.abc import Collection, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.node.migration import dumps, rewrite
from ssi.node.migration.barrier import Answer, Verdict, make_ghost
from ssi.node.migration.course import Course
from ssi.node.migration.dumps import DONE, Dump
from ssi.node.migration.watched import Watched
from ssi.node.process.bodies import Bodies
from ssi.node.process.body import Body
from ssi.node.process.family import Child
from ssi.node.process.ghost import Kind
from ssi.node.smallfiles import read_text, write_bytes

RECORD, DECIDED = "record", "decided"
"""Files beside the images. RECORD has the state for the next ssid, from when the target is asked.
DECIDED says that the process leaves."""


class Stage(enum.IntEnum):
    """The progress of a departure."""

    MOVES = enum.auto()
    GOES_ON = enum.auto()
    """The source tells the target to let the process run."""
    RUNS = enum.auto()
    """The target reports that the process runs."""
    STAYED = enum.auto()
    """The move is over: the process is still on the source."""
    LEFT = enum.auto()
    """The move is over: the process has left."""


@dataclasses.dataclass(frozen=True, slots=True)
class Plan:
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
class Departure(Course):
    """One process on its way."""

    dump: Dump
    target: int
    body: Body | None
    """The process as a body of this node; None for a process at home."""
    keeper: str = dataclasses.field(default_factory=lambda: secrets.token_hex(8))
    """The id of the ghost that the process becomes here, unless the process is killed."""
    stage: enum.IntEnum = dataclasses.field(default=Stage.MOVES, kw_only=True)
    resumed: bool = False
    """An earlier ssid began this departure."""
    takes_place: bool = False
    """The target gives up a placeholder: if the restore fails, the parent sees the process end."""
    children: Sequence[Child] = ()
    shared: Collection[int] = ()
    """The descriptors whose files or peers other processes had when the process was frozen."""
    plan: Plan = Plan()

    @property
    def pid(self) -> int:
        return self.dump.pid

    @property
    def folder(self) -> Path:
        return self.dump.folder

    @property
    def move(self) -> str:
        return self.folder.name

    @property
    def ghost(self) -> str:
        return self.body.id if self.body else self.keeper

    @property
    def goes_home(self) -> bool:
        """Whether the ghost of the process is on the target."""
        return self.body is not None and self.body.home == self.target

    @property
    def goes_on(self) -> bool:
        """Whether the process goes on at the target."""
        return self.stage in {Stage.GOES_ON, Stage.RUNS, Stage.LEFT}

    def follow_plan(self) -> None:
        """Tell CRIU to carry out the plan: the process leaves."""
        if self.plan.kind:
            pending = rewrite.list_pending(self.folder)
            self.dump.decide(make_ghost(self.target, self.plan.kept, pending))
        else:
            self.dump.decide(Answer(Verdict.KILL))

    def save(self) -> None:
        """Record the departure for the next ssid: the target is about to be asked."""
        saved = {
            "pid": self.pid, "begun": self.dump.begun, "target": self.target,
            "criu": self.dump.criu, "keeper": self.keeper, "takes_place": self.takes_place,
            "body": self.body.id if self.body else "", "plan": self.plan,
        }  # fmt: skip
        write_bytes(self.folder / RECORD, wire.encode(saved))

    @classmethod
    def find(cls, folder: Path, bodies: Bodies) -> Departure | None:
        """Return the departure that an earlier ssid has saved."""
        try:
            saved = json.loads(read_text(folder / RECORD))
        except (OSError, ValueError):
            return None
        dump = Dump(saved["pid"], saved["begun"], folder, Watched.find(*saved["criu"]))
        if (folder / DONE).exists():
            dump.reach(dumps.Stage.DONE)
        return cls(
            dump, saved["target"], bodies.find_by_ghost(saved["body"]), saved["keeper"],
            resumed=True, takes_place=saved["takes_place"], plan=Plan(**saved["plan"]),
        )  # fmt: skip
