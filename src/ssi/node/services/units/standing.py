# SPDX-License-Identifier: GPL-2.0-or-later
"""Where one unit stands on this node. Each change is saved for the next ssid."""

from __future__ import annotations

import dataclasses
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, TypeVar

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.wire import Record
from ssi.node.base.marks import Mark
from ssi.node.base.smallfiles import replace_file
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.services import Report
from ssi.node.process.lineages import Choice
from ssi.node.process.supervision import ServiceProcess
from ssi.node.services.engine import lifecycle
from ssi.node.services.engine.lifecycle import DOWN, Status
from ssi.node.services.engine.rules import Rules
from ssi.node.services.units import plan
from ssi.node.services.units.commands import Sockets
from ssi.node.services.units.unit import Unit, make_rules
from ssi.node.userland.inside import in_userland

P = ParamSpec("P")
T = TypeVar("T")

SAVED = Path("/run/ssi/units")


class Run(Record):
    """All that ssid knows of a unit on this node. Times are Unix times."""

    unit: Unit
    """The unit as it was at its start, or at the last `daemon-reload`."""
    status: Status = Status()
    main: ServiceProcess = ServiceProcess()
    sockets: tuple[str, ...] = ()
    """The socket units whose descriptors a service gets."""
    invocation: str = ""
    since: float = 0.0
    """When the unit's ActiveState changed last."""
    began: float = 0.0
    ended: float = 0.0
    due: float | None = None
    elapsed: float = 0.0
    """When a timer elapses next, and when it did last."""
    handled: int = 0
    """The number of failures for which OnFailure= has been carried out."""
    parent: str = ""
    """The socket unit that has started this instance for one connection."""
    own_run: bool = False
    """Whether the unit runs on several nodes, and so has its files of /run in /run/node."""


class Standing:
    """A unit's run, and the lineage of its processes."""

    def __init__(
        self, run: Run, cluster: Cluster, changes: Changes, list_sockets: Callable[[Run], Sockets]
    ) -> None:
        self.run = run
        self.rules = make_rules(run.unit)
        self.name = run.unit.name
        self.lineage = plan.lineage_of(self.name)
        self._cluster = cluster
        self._changes = changes
        self._list_sockets = list_sockets
        self._lines: list[tuple[str, bool]] = []
        """The lines that wait for the journal, and whether each is an error."""

    @property
    def status(self) -> Status:
        """The unit's status."""
        return self.run.status

    @property
    def path(self) -> Path:
        """The file of the saved run."""
        return SAVED / f"{self.lineage:x}"

    @property
    def report(self) -> Report:
        """What the other nodes are to know."""
        now, node = self.status, self._cluster
        return Report(
            self.name, node.node, node.boot, now.state, now.serial, now.wanted, now.pending, now.ok
        )

    @property
    def choice(self) -> Choice:
        """The unit's processes on all nodes, without those that other living nodes have started."""
        others = self._cluster.state.view.alive - {self._cluster.node}
        return Choice(self.lineage, self.floats, tuple(sorted(others)))

    @property
    def floats(self) -> bool:
        """Whether the unit's processes may move."""
        is_tied = self.run.unit.needs_node or self.run.parent or self._list_sockets(self.run)
        return not is_tied and plan.runs_once(self._cluster.state, self.name)

    @property
    def mark(self) -> Mark:
        """The mark of the processes that this node starts."""
        sessions = self.run.unit.kill_mode in {"process", "none"}
        return Mark(
            self.lineage,
            self._cluster.node,
            self.floats,
            service=True,
            sessions=sessions,
            own_run=self.run.own_run,
        )

    async def in_its_view(self, work: Callable[[], T]) -> T:
        """Run `work` in the userland, with the /run in which the unit makes its files."""
        return await in_userland(work, own_run=self.run.own_run)

    def log(self, error: str) -> None:
        """Add a line to the unit's log."""
        self._lines.append((error, True))
        self._changes.notify()

    def update(self, **fields: Any) -> None:  # noqa: ANN401
        """Change and save the run."""
        run = dataclasses.replace(self.run, **fields)
        if run != self.run:
            self.run = run
            replace_file(self.path, wire.encode(run))
            self._changes.notify()

    def apply(
        self,
        event: Callable[Concatenate[Rules, Status, float, P], Status],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> None:
        """Change the status by an event of lifecycle.py."""
        before = self.status
        now = event(self.rules, before, time.monotonic(), *args, **kwargs)
        fields: dict[str, object] = {"status": now}
        if now.state is not before.state:
            fields["since"] = time.time()
        if now.starts[-1:] != before.starts[-1:] and now.starts:
            fields |= {"invocation": secrets.token_hex(16), "began": time.time()}
        if now.phase in DOWN and before.phase not in DOWN:
            fields["ended"] = time.time()
        self._lines += lifecycle.list_news(self.run.unit.description, before, now)
        self.update(**fields)
