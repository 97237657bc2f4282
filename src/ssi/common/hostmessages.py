# SPDX-License-Identifier: GPL-2.0-or-later
"""The messages of the control channel and of the fence agent (docs/internals/protocol.md).

`ssi start -i`, or a clone with outdated images, can boot a ramdisk of another version. The
supervisor refuses such a node by the version in its `Hello`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from ssi.common.nodes import MAX_NODE, NodeNumber
from ssi.common.tagged import Tagged
from ssi.common.wire import Record

PROTOCOL_VERSION = 4
"""The supervisor, the ramdisk and our programs in the root file system must agree on this number.

HACKING.md says when to raise it.
"""

PhaseName = Literal[
    "booting", "init", "ring", "locks", "mounted", "ready", "stopping", "leaving", "left"
]
"""A node's phases, in order. A ready node is a member and has set up its user environment."""

NodeOrZero = Annotated[int, range(MAX_NODE + 1)]


# -- from the node -------------------------------------------------------------------------------


class Hello(Tagged, kind="hello"):
    """ssid has started. If `restarted`, the host repeats its earlier instructions."""

    node: NodeNumber
    restarted: bool
    boot: str
    version: int = 0
    """The node's PROTOCOL_VERSION. The ramdisks before version 1 send none."""
    date: float = 0.0
    """The node's Unix time."""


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
    """The membership, and the node's state in it."""

    view: Annotated[int, range(2**53 + 1)]
    members: Sequence[NodeNumber]
    init: NodeOrZero
    state: str = ""


class Going(Tagged, kind="going"):
    """The cluster is shutting down with a poweroff, halt or reboot."""

    how: str


class Held(Tagged, kind="held"):
    """The node is ready to come up, and waits until its `Hold` is lifted."""


class RootClean(Tagged, kind="root-clean"):
    """The node has stopped writing, and waits to be switched off with its large cluster."""


class Log(Tagged, kind="log"):
    """A log line; its time is in microseconds."""

    time: Annotated[int, range(2**60 + 1)]
    view: Annotated[int, range(10**15)]
    source: str
    text: str


class ProgramLog(Tagged, kind="program-log"):
    """New lines of a program's log file. `skipped` bytes before them were left out."""

    path: str
    skipped: int
    data: bytes


class FileTail(Tagged, kind="tail"):
    """A piece from the end of a file. The path is relative to the top of the data disk."""

    path: str
    inode: int
    offset: int
    data: bytes


class Director(Tagged, kind="director"):
    """The node receives outside traffic for these cluster addresses."""

    addresses: Sequence[str]


class Trouble(Tagged, kind="trouble"):
    """The node needs an administrator's help to continue."""

    text: str


class Heartbeat(Tagged, kind="health"):
    """ssid's event loop is running. `failures` describes the services that have failed recently."""

    failures: Sequence[str]


class Dying(Tagged, kind="dying"):
    """The node cannot continue."""

    why: str


class NeedJournal(Tagged, kind="no-journal"):
    """The node has no journal to mount with."""


class JournalsAdded(Tagged, kind="journals"):
    """The root file system now has journals for this many nodes."""

    made: int = 0


class RootServed(Tagged, kind="served"):
    """The node has carried out `ServeRoot`, and no write of a former client is pending."""

    serial: int


class StreamMark(Tagged, kind="streams"):
    """The stream line begins after this mark, in both directions."""

    mark: str


class OrderReply(Tagged, kind="reply"):
    """The result of the host's request with this serial number, or the reason for its failure."""

    serial: int
    text: str = ""
    failed: bool = False


# -- from the host -------------------------------------------------------------------------------


class Key(Tagged, kind="key"):
    """The cluster's key for ICS, in answer to each Hello."""

    key: bytes


class Admit(Tagged, kind="admit"):
    """The node may start the DLM and mount the root file system."""


class Hold(Tagged, kind="hold"):
    """Whether the node is to wait before it comes up, for the other joiners of a large cluster."""

    holds: bool


class TokenTime(Tagged, kind="token-time"):
    """Sets corosync's token timeout, because the cluster is growing."""

    ms: Annotated[int, range(60_001)]


class Vote(Tagged, kind="vote"):
    """The node is the founder, and takes its vote before it mounts the root file system."""


class ExpectedVotes(Tagged, kind="expected"):
    """The total votes of all living nodes."""

    votes: NodeNumber


class Died(Tagged, kind="died"):
    """An incarnation of a node has ended. `left` is true after an orderly departure."""

    node: NodeNumber
    boot: str
    left: bool


class AddJournals(Tagged, kind="journals"):
    """Asks the node to add journals for `wanted` nodes; 0 means that more journals exist now."""

    wanted: NodeOrZero


class ServeRoot(Tagged, kind="serve"):
    """Asks the node to serve its disk to the remote nodes with these boot IDs, and no others."""

    serial: int
    clients: Sequence[str]


class UseRoot(Tagged, kind="use"):
    """Tells a node on a remote host which node serves the disk. Any former server is dead."""

    node: NodeNumber
    boot: str


class LeaveCluster(Tagged, kind="leave"):
    """Asks the node to shut the cluster down, or else to leave alone."""


class ConsoleSize(Tagged, kind="size"):
    """The size of the console's window."""

    rows: Annotated[int, range(1, 10_001)]
    columns: Annotated[int, range(1, 10_001)]


class ResetStreams(Tagged, kind="streams-again"):
    """Asks the node to hang up all commands, and to restart the stream line."""


DriftPpm = Annotated[int, range(-100_000, 100_001)]
"""How much faster a clock runs; Linux allows a tenth."""


TAILS = "lost", "whole", "partial", "zeros", "garbage"
"""What a crash can make of an unsynced append."""


class NodeFaults(Record):
    """The faults that are injected into one node. The defaults mean no fault."""

    paused: bool = False
    skew_s: float = 0.0
    disk_fails: bool = False
    disk_delay_ms: Annotated[int, range(60_001)] = 0
    drift_ppm: DriftPpm = 0
    tear_seed: int | None = None
    """Chooses the unflushed writes that survive a crash. With None, no such write does."""
    tear_tail: str = ""
    """One of TAILS. If it is empty, `tear_seed` chooses one for each file."""
    disk_free_kib: int | None = None
    """The space that is left on a disk that fills up."""
    failing_fsync: str = ""
    """The pattern of the files whose next fsync fails."""
    fsync_serial: int = 0
    """Each new number makes one more fsync fail."""


class Inject(Tagged, kind="inject"):
    """Asks the node to apply these faults and no others, and to reply."""

    serial: int
    faults: NodeFaults


class CorruptFile(Tagged, kind="corrupt"):
    """Asks the node to invert some bytes of a file, and to reply."""

    serial: int
    path: str
    offset: int
    count: int


class CountRequests(Tagged, kind="count-requests"):
    """Asks for the number of requests to the node's data disk so far."""

    serial: int


class CountFailedFsyncs(Tagged, kind="count-fsyncs"):
    """Asks for the number of fsync calls that a fault has made fail."""

    serial: int


class FollowLogs(Tagged, kind="follow-logs"):
    """Asks the node to send `ProgramLog` messages from now on."""


class SendLogs(Tagged, kind="send-logs"):
    """Asks the node to send its pending `ProgramLog` messages, and then to reply."""

    serial: int


class SendTails(Tagged, kind="send-tails"):
    """Asks a node before its crash to freeze its programs, to send `FileTail`s, and to reply."""

    serial: int


class ListTasks(Tagged, kind="tasks"):
    """Asks for the stacks of ssid's tasks and threads."""

    serial: int


class Resumed(Tagged, kind="resumed"):
    """All clocks of the cluster were stopped for `paused_s`, and the date must catch up."""

    paused_s: float


class StepDate(Tagged, kind="step"):
    """The kernel has booted with a date that is `by_s` behind the host's."""

    by_s: float


# -- the fence line ------------------------------------------------------------------------------


class Fence(Record):
    """The request of /sbin/fence_ssi to fence a node."""

    node: NodeNumber
    id: str
    age_s: float = 0.0
    """How long ago dlm_controld started the agent."""


class Fenced(Record):
    """Confirms that the node of the `Fence` request `id` is dead."""

    id: str
    dead: bool = True


class FenceRecorded(Record):
    """The requester's dlm_controld has recorded the death of this node."""

    recorded: NodeNumber
