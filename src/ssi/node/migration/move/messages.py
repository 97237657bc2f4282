# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests of a move. `move` names the move on both nodes."""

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
from ssi.node.process.inquiries import Inquiry
from ssi.node.process.lifecycle.transit import Transit


class Move(Inquiry, kind="move"):
    """To the node of the process: move it, and answer when it runs on the target."""

    WAITS_OUT = Transit.NEW

    target: NodeNumber
    caller: Caller
    once: str
    whole: bool
    """The process waits on the target for all its memory, however large."""
    is_tree: bool = False
    """The descendants move along, or no process does."""
    hops: Natural = 0
    """How often the request has been passed on. It may come back to a node that waits for it."""


# -- to the target -------------------------------------------------------------------------------


class Arrive(Request[None], kind="arrive"):
    """Restore and hold the processes. The target sends Expected, the source a Spec for each."""

    move: Annotated[str, range(1, 33)]
    pid: Pid
    mode: TransferMode
    demand: Demand
    own: Natural
    """The pages that belong to no file."""
    instructions: tuple[str, ...] = ()
    """Flags of the source's CPU."""
    is_tree: bool = False
    descendants: Sequence[Pid] = ()
    """As they are before the freeze."""
    ghost_pids: Sequence[tuple[Pid, Pid]] = ()
    """The PIDs of a body and of its ghost, where these differ."""


class CheckArrival(Request[None], kind="arrive-check"):
    """Fail as Arrive would for want of room or of CPU features."""

    mode: TransferMode
    demand: Demand
    instructions: tuple[str, ...]
    processes: Natural
    planned: Natural = 0
    """The pages of other processes that would arrive first."""


class Expected(Record):
    landing: Address
    takes_place: bool
    """The target gives up a placeholder for the process."""


class Readiness(Record):
    ready: bool = False
    """The process is restored and held."""
    given_up: bool = False
    """The restore has failed after the target gave up a ghost or a stand-in."""


class AwaitReady(Request[Readiness], kind="arrive-ready"):
    """Answer when the restore has ended: the source has missed the answer to Arrive."""

    move: str


class EndArrival(Request[None], kind="arrive-end"):
    """The source's verdict: the process runs on the target, or its copy there is killed."""

    move: str
    continues: bool


# -- to the source -------------------------------------------------------------------------------


class AwaitVerdict(Request[bool], kind="depart-end"):
    """Answer when the departure is over: whether the process has left."""

    move: str


class Runs(Request[None], kind="depart-runs"):
    """The process runs on the target."""

    move: str
