# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests between a ghost's node and its body's node, and between parents and children.

Any request may arrive twice. `id` is the ID that a ghost shares with its body.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from typing import Annotated

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Errno, Natural, Record, Word
from ssi.node.base.caller import Caller, Pid, PidOrZero, Uid
from ssi.node.base.usage import Usage
from ssi.node.cluster.ics.ics import Request
from ssi.node.process.files.descriptors import MAX_FD, Descriptor
from ssi.node.process.lifecycle.orders import CONTINUED, GhostOrder, Got

Status = Annotated[int, range(CONTINUED + 1)]
Fd = Annotated[int, range(MAX_FD + 1)]
Signals = Annotated[int, range(2**64)]

# -- to the body's node --------------------------------------------------------------------------


class StartFailure(Record):
    """The reason why a body could not be started."""

    error: Errno
    """EOWNERDEAD means that the launcher or proxy died during the start; the program may run."""
    what: str
    """The path that has caused the error, if any."""


class StartBody(Request[StartFailure | None], kind="body-start"):
    """Starts a ghost's command as a body, with the ghost's attributes."""

    id: Annotated[str, range(1, 33)]
    caller: Caller
    parent: PidOrZero
    group: Pid
    session: PidOrZero
    tty: Word
    nice: Annotated[int, range(-20, 20)]
    limits: Sequence[Annotated[int, range(-1, 2**64)]]
    blocked: Signals
    ignored: Signals
    death_signal: Annotated[int, range(65)]
    descriptors: Sequence[Descriptor]
    devices: NodeNumber
    """The node whose /dev the body is to have."""
    pinned: bool
    named: bool
    request: bytes
    """The first part of the command's argv and environment; further parts follow."""
    unit: str = ""
    """The unit in whose cgroup the ghost is."""
    start_ns: int = 0
    """The ghost's start time, on the cluster's boot clock."""


class SignalBody(Request[bool], kind="body-signal"):
    """Delivers a signal that the ghost has received.

    Returns False if the body has exited or left.
    """

    id: str
    signal: Got
    once: int
    """The ghost's number for the signal."""


class OrphanBody(Request[None], kind="body-orphan"):
    """Reports that the ghost's parent has exited."""

    id: str
    reaper: Pid = 1
    """The ghost's new parent: init, or a subreaper."""


class KillBody(Request[None], kind="body-kill"):
    """Reports that the ghost has been killed, so that the body is killed too."""

    id: str


class HoldGhost(Request[bool], kind="ghost-hold"):
    """Creates a replacement ghost for a body. Returns whether the ghost exists."""

    id: str
    pid: Pid
    uid: Uid


class ListBodies(Request[Sequence[HoldGhost]], kind="body-list"):
    """Lists the bodies that have lost their ghosts on the calling node, as in its reboot."""

    kept: Sequence[str] = ()
    """The ghosts that have survived the failed return migration of a process tree."""


# -- to the ghost's node -------------------------------------------------------------------------


class OrderGhost(Request[tuple[int, bytes]], kind="ghost-do"):
    """Has the ghost make a call that needs the terminal's session. Returns the result and data."""

    id: str
    order: GhostOrder
    fd: Fd
    value: Word
    size: Word
    flags: Annotated[int, range(8)]
    data: bytes


class DescriptorClosed(Request[None], kind="ghost-close"):
    """Reports that no process on the calling node uses this descriptor of the ghost."""

    id: str
    fd: Fd


class BodyChanged(Request[None], kind="ghost-state"):
    """Reports that the body has stopped, continued or exited."""

    id: str
    status: Status
    others: bool
    """Whether other processes still use the descriptors of the exited body."""
    usage: Usage = ()


class UsersEnded(Request[None], kind="ghost-end"):
    """Reports that no process on the body's node uses the ghost's descriptors any more."""

    id: str


class BodyMoves(Request[bool], kind="ghost-moved"):
    """Redirects the ghost to `node`. Returns False if the ghost or that node is dead."""

    id: str
    node: NodeNumber
    fds: Sequence[Fd]
    """The descriptors that stay in use on the caller's node."""


class FindBody(Request[Natural], kind="ghost-where"):
    """Returns the body's node, or 0 if there is no such ghost."""

    id: str
    dead: Natural = 0
    """A node that the caller knows to be dead."""


# -- parents and children ------------------------------------------------------------------------


class ParentMoves(Request[None], kind="family-moved"):
    """Tells a parent's ghost or intermediate ghost to report on the children to `node`."""

    pid: Pid
    node: NodeNumber


class ChildrenLost(Request[None], kind="family-lost"):
    """Tells the parent's node that no ghost on the calling node reports on the children now."""

    parent: Pid


class ChildChanged(Request[None], kind="child-state"):
    """Tells the parent's node the real child's new state, which the child proxy must adopt."""

    parent: Pid
    pid: Pid
    status: Status
    usage: Usage = ()


class ChildLeft(Request[None], kind="child-left"):
    """Tells the parent's node that the child's home node reports on the child from now on."""

    parent: Pid
    pid: Pid
    home: NodeNumber


class ChildReaped(Request[None], kind="child-reaped"):
    """Tells the child's node that the parent has reaped the child."""

    parent: Pid
    pid: Pid


class ParentEnded(Request[None], kind="child-orphan"):
    """Tells the child's node that the parent has exited, so its intermediate ghost must exit."""

    parent: Pid


class Clue(enum.IntEnum):
    """What a node knows of a child. A higher value is better information."""

    NONE = 0
    EXISTS = 1
    """The node has the child's ghost, or the child is migrating."""
    RUNS = 2
    ENDED = 3
    TIED = 4
    """The node reports the child's changes without being asked."""


class Sighting(Record):
    """A node's answer to `SeekChild`."""

    clue: Clue
    status: Status = 0
    """The wait status of a child that runs on the node or has exited."""
    moves: Natural = 0
    """With Clue.NONE: a number that changes whenever the child passes through the node."""


class SeekChild(Request[Sighting], kind="child-seek"):
    """Asks a node what it knows of a child. The node waits a while for a change from `known`."""

    parent: Pid
    pid: Pid
    known: Sighting | None = None


class ReplacementChanged(Request[None], kind="held-changed"):
    """Tells all nodes of a replacement ghost's state change, as any may have its child proxy."""

    pid: Pid
    status: Status
