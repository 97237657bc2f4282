# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests between the nodes of a migration. `move` is the migration's ID on both nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Caller, Pid
from ssi.node.cluster.ics.ics import Request
from ssi.node.cluster.ics.landing import Address
from ssi.node.migration.criu.criu import TransferMode
from ssi.node.migration.memory.demand import Demand
from ssi.node.process.files.processset import Scope
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.table.inquiries import Inquiry


class Move(Inquiry, kind="move"):
    """Asks the process's node to migrate it. Returns when the process runs on the target."""

    WAITS_OUT = Transit.NEW

    target: NodeNumber
    caller: Caller
    once: str
    whole: bool
    """Whether the process waits on the target for all its memory, however large."""
    scope: Scope = Scope.PROCESS
    hops: Natural = 0
    """How often the request has been passed on. It may come back to a node that waits for it."""


# -- to the target -------------------------------------------------------------------------------


class Arrive(Request[None], kind="arrive"):
    """Restores the processes, frozen. The target sends Expected, and the source a Spec for each."""

    move: Annotated[str, range(1, 33)]
    pid: Pid
    mode: TransferMode
    demand: Demand
    own: Natural
    """The number of anonymous pages."""
    instructions: tuple[str, ...] = ()
    """Flags of the source's CPU."""
    scope: Scope = Scope.PROCESS
    descendants: Sequence[Pid] = ()
    """The descendants as they were before the freeze."""
    ghost_pids: Sequence[tuple[Pid, Pid]] = ()
    """The PIDs of a body and of its ghost, where these differ."""


class CheckArrival(Request[None], kind="arrive-check"):
    """Fails as Arrive would if the target lacks memory, threads or CPU features."""

    mode: TransferMode
    demand: Demand
    instructions: tuple[str, ...]
    processes: Natural
    planned: Natural = 0
    """The pages of other processes that would arrive first."""


class Expected(Record):
    """The target's first answer to Arrive, with the address to send the images to."""

    landing: Address
    takes_place: bool
    """Whether the target gives up a child proxy for the process."""


class Readiness(Record):
    """The result of the restore on the target."""

    ready: bool = False
    """Whether the process is restored and frozen."""
    given_up: bool = False
    """Whether the restore has failed after the target gave up a ghost or a parent proxy."""


class AwaitReady(Request[Readiness], kind="arrive-ready"):
    """Returns when the restore has finished, for a source that has missed the answer to Arrive."""

    move: str


class EndArrival(Request[None], kind="arrive-end"):
    """The source's decision: the process runs on the target, or its copy there is killed."""

    move: str
    continues: bool


# -- to the source -------------------------------------------------------------------------------


class AwaitVerdict(Request[bool], kind="depart-end"):
    """Waits until the departure is over, and returns whether the process has left."""

    move: str


class Runs(Request[None], kind="depart-runs"):
    """Reports that the process runs on the target."""

    move: str
