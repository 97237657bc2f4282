# SPDX-License-Identifier: GPL-2.0-or-later
"""One process that leaves this node."""

from __future__ import annotations

import dataclasses
import enum
import json
import secrets
from collections.abc import Sequence
from pathlib import Path

from ssi.common import wire
from ssi.node.migration import dumps, rewrite
from ssi.node.migration.barrier import Answer, Verdict, make_ghost
from ssi.node.migration.course import Course
from ssi.node.migration.dumps import DONE, Dump
from ssi.node.migration.holder import Holder
from ssi.node.process.bodies import Bodies
from ssi.node.process.body import Body
from ssi.node.process.family import Child
from ssi.node.process.ghost import Kind
from ssi.node.smallfiles import read_text, write_bytes

RECORD, DECIDED = "record", "decided"
"""Beside the images: what the next daemon must know, from when the target is asked; that it
leaves."""


class Stage(enum.IntEnum):
    """What has become of one."""

    MOVES = enum.auto()
    GOES_ON = enum.auto()
    """Its new node is told to let it."""
    RUNS = enum.auto()
    """That node says that it does."""
    STAYED = enum.auto()
    """All is over: it is where it was."""
    LEFT = enum.auto()
    """All is over: it is elsewhere."""


@dataclasses.dataclass(frozen=True, slots=True)
class Plan:
    """What becomes of a process here when it leaves."""

    kind: Kind | str = ""
    """Of the ghost that it becomes; nothing: it ends."""
    kept: Sequence[int] = ()
    """Descriptors that stay with that."""
    halves: Sequence[int] = ()
    """Those of them that are sockets."""
    owners: Sequence[tuple[int, str]] = ()
    """Node and id of the remnants from which it has descriptors."""


@dataclasses.dataclass(slots=True, eq=False)
class Departure(Course):
    """One process on its way."""

    dump: Dump
    target: int
    body: Body | None
    """What it is to this node; None for one that is at home."""
    keeper: str = dataclasses.field(default_factory=lambda: secrets.token_hex(8))
    """What it becomes here is called so, if it is not killed."""
    stage: enum.IntEnum = dataclasses.field(default=Stage.MOVES, kw_only=True)
    resumed: bool = False
    """A daemon before this one has begun it."""
    takes_place: bool = False
    """A placeholder is given up for it there: if it is not restored, its parent sees its end."""
    children: Sequence[Child] = ()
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
        """Whether its ghost is on the node to which it goes."""
        return self.body is not None and self.body.home == self.target

    @property
    def goes_on(self) -> bool:
        """Whether it does, on its new node."""
        return self.stage in {Stage.GOES_ON, Stage.RUNS, Stage.LEFT}

    def follow_plan(self) -> None:
        """Have CRIU do with it what is planned: it leaves."""
        if self.plan.kind:
            pending = rewrite.list_pending(self.folder)
            self.dump.decide(make_ghost(self.target, self.plan.kept, pending))
        else:
            self.dump.decide(Answer(Verdict.KILL))

    def save(self) -> None:
        """Have the next daemon know it: the target is about to be asked."""
        saved = {
            "pid": self.pid, "begun": self.dump.begun, "target": self.target,
            "criu": self.dump.holder, "keeper": self.keeper, "takes_place": self.takes_place,
            "body": self.body.id if self.body else "", "plan": self.plan,
        }  # fmt: skip
        write_bytes(self.folder / RECORD, wire.encode(saved))

    @classmethod
    def find(cls, folder: Path, bodies: Bodies) -> Departure | None:
        """Return what a daemon before this one has saved."""
        try:
            saved = json.loads(read_text(folder / RECORD))
        except (OSError, ValueError):
            return None
        dump = Dump(saved["pid"], saved["begun"], folder, Holder.find(*saved["criu"]))
        if (folder / DONE).exists():
            dump.reach(dumps.Stage.DONE)
        return cls(
            dump, saved["target"], bodies.find_by_ghost(saved["body"]), saved["keeper"],
            resumed=True, takes_place=saved["takes_place"], plan=Plan(**saved["plan"]),
        )  # fmt: skip
