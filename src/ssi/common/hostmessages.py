# SPDX-License-Identifier: GPL-2.0-or-later
"""The messages of the host line and of the fence line (docs/internals/protocol.md).

A supervisor may boot an older ramdisk: kinds and field names stay, and a new field has a default.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from ssi.common.nodes import MAX_NODE, NodeNumber
from ssi.common.tagged import Tagged
from ssi.common.wire import Record

PhaseName = Literal[
    "booting", "init", "ring", "locks", "mounted", "ready", "stopping", "leaving", "left"
]
"""A node's phases, in order; ready: member, root mounted, userland entered."""

NodeOrZero = Annotated[int, range(MAX_NODE + 1)]


# -- from the node -------------------------------------------------------------------------------


class Hello(Tagged, kind="hello"):
    """ssid has started. If `restarted`, the host repeats all standing orders."""

    node: NodeNumber
    restarted: bool
    boot: str


class PhaseReached(Tagged, kind="phase"):
    """The node has reached a phase."""

    name: PhaseName
    uptime: float | None = None


class RingChanged(Tagged, kind="view"):
    """corosync has a new ring."""

    ring: Annotated[int, range(2**64)]
    quorate: bool
    members: Sequence[NodeNumber]


class Heard(Tagged, kind="silence"):
    """corosync is looking for a ring, and has just heard these nodes."""

    heard: Sequence[NodeNumber]


class Membership(Tagged, kind="member"):
    """The replicated view, and the node's state in that view."""

    view: Annotated[int, range(2**53 + 1)]
    members: Sequence[NodeNumber]
    init: NodeOrZero
    state: str = ""


class Going(Tagged, kind="going"):
    """The cluster goes down: poweroff, halt or reboot."""

    how: str


class Held(Tagged, kind="held"):
    """The node could come up, and waits for the end of its Hold."""


class RootClean(Tagged, kind="root-clean"):
    """A large cluster goes down: the node writes no more, and waits to be switched off with all."""


class Log(Tagged, kind="log"):
    """A log line; its time is in microseconds."""

    time: Annotated[int, range(2**60 + 1)]
    view: Annotated[int, range(10**15)]
    source: str
    text: str


class Director(Tagged, kind="director"):
    """The node receives outside traffic for these cluster addresses."""

    addresses: Sequence[str] | None = None
    """None from an older ramdisk, which has a single address."""


class Trouble(Tagged, kind="trouble"):
    """The node needs an administrator's help to continue."""

    text: str


class Heartbeat(Tagged, kind="health"):
    """ssid's loop runs, and these services fail."""

    failures: Sequence[str]


class Dying(Tagged, kind="dying"):
    """The node cannot continue."""

    why: str


class NeedJournal(Tagged, kind="no-journal"):
    """The node has no journal to mount with."""


class JournalsAdded(Tagged, kind="journals"):
    """The root now has journals for so many nodes."""

    made: int = 0


class RootServed(Tagged, kind="served"):
    """The node has carried out an order to serve the root, and no former client's write is left."""

    serial: int


class StreamMark(Tagged, kind="streams"):
    """The stream line begins after this mark, in both directions."""

    mark: str


class OrderReply(Tagged, kind="reply"):
    """The result of the host's order with this serial number, or the reason for its failure."""

    serial: int
    text: str = ""
    failed: bool = False


# -- from the host -------------------------------------------------------------------------------


class Key(Tagged, kind="key"):
    """The cluster's key for ICS, in answer to each Hello."""

    key: bytes


class Admit(Tagged, kind="admit"):
    """The node may start the locks and mount the root."""


class Hold(Tagged, kind="hold"):
    """Whether the node is to wait before it comes up, for the other joiners of a large cluster."""

    holds: bool


class TokenTime(Tagged, kind="token-time"):
    """The cluster grows, and its ring needs this much time."""

    ms: Annotated[int, range(60_001)]


class Vote(Tagged, kind="vote"):
    """The node is the founder, and takes its vote before it mounts the root."""


class ExpectedVotes(Tagged, kind="expected"):
    """The total votes of all living nodes."""

    votes: NodeNumber


class Died(Tagged, kind="died"):
    """A boot of a node has ended; `left`: by an orderly leave."""

    node: NodeNumber
    boot: str
    left: bool


class AddJournals(Tagged, kind="journals"):
    """The node is to add journals for so many nodes; 0: more journals exist now."""

    wanted: NodeOrZero


class ServeRoot(Tagged, kind="serve"):
    """The node is to serve its disk to these boots of far nodes, and to no others."""

    serial: int
    clients: Sequence[str]


class UseRoot(Tagged, kind="use"):
    """A far node is to use the disk that this node serves; any former server is dead."""

    node: NodeNumber
    boot: str


class LeaveCluster(Tagged, kind="leave"):
    """The node is to shut the cluster down, or else to leave alone."""


class ConsoleSize(Tagged, kind="size"):
    """The size of the console's window."""

    rows: Annotated[int, range(1, 10_001)]
    columns: Annotated[int, range(1, 10_001)]


class ResetStreams(Tagged, kind="streams-again"):
    """The node is to hang up all commands, and to restart the stream line."""


DriftPpm = Annotated[int, range(-100_000, 100_001)]
"""How much faster a clock runs; Linux allows a tenth."""


class NodeFaults(Record):
    """The faults that a tester has given one node; without arguments: none."""

    paused: bool = False
    skew_s: float = 0.0
    disk_fails: bool = False
    disk_delay_ms: Annotated[int, range(60_001)] = 0
    drift_ppm: DriftPpm = 0
    tear_seed: int | None = None
    """Chooses the unflushed writes that outlast a crash; None: no such write does."""


class Inject(Tagged, kind="inject"):
    """The node is to have these faults and no others, and to reply."""

    serial: int
    faults: NodeFaults


class CorruptFile(Tagged, kind="corrupt"):
    """The node is to invert some bytes of a file, and to reply."""

    serial: int
    path: str
    offset: int
    count: int


class CountRequests(Tagged, kind="count-requests"):
    """The node is to reply with the number of requests to its data disk so far."""

    serial: int


class ListTasks(Tagged, kind="tasks"):
    """The node is to reply with the stacks of ssid's tasks and threads."""

    serial: int


class Resumed(Tagged, kind="resumed"):
    """All clocks of the cluster have stood still for so long; the date is to catch up."""

    paused_s: float


# -- the fence line ------------------------------------------------------------------------------


class Fence(Record):
    """/sbin/fence_ssi asks for the death of a node."""

    node: NodeNumber
    id: str
    age_s: float = 0.0
    """How long ago dlm_controld started the agent."""


class Fenced(Record):
    """The node of the request `id` is dead."""

    id: str
    dead: bool = True


class FenceRecorded(Record):
    """The requester's dlm_controld has recorded the death of this node."""

    recorded: NodeNumber
