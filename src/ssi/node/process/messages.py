# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests between a ghost's node and its body's node, and between parents and children.

A request may come twice. `id` is the id that a ghost shares with its body.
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
from ssi.node.process.descriptors import MAX_FD, Descriptor
from ssi.node.process.orders import CONTINUED, GhostOrder, Got

Status = Annotated[int, range(CONTINUED + 1)]
Fd = Annotated[int, range(MAX_FD + 1)]
Signals = Annotated[int, range(2**64)]

# -- to the body's node --------------------------------------------------------------------------


class StartFailure(Record):
    error: Errno
    """EOWNERDEAD: the launcher or stand-in ended during the start, and the program may run."""
    what: str
    """The path that has caused the error, if any."""


class StartBody(Request[StartFailure | None], kind="body-start"):
    """Start a ghost's command with the ghost's attributes."""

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
    """Deliver a signal that the ghost has received; False if the body has ended or left."""

    id: str
    signal: Got
    once: int
    """The ghost's number for the signal."""


class OrphanBody(Request[None], kind="body-orphan"):
    """The ghost's parent has ended."""

    id: str
    reaper: Pid = 1
    """The ghost's new parent: init, or a subreaper."""


class KillBody(Request[None], kind="body-kill"):
    """The ghost has been killed."""

    id: str


class HoldGhost(Request[bool], kind="ghost-hold"):
    """Make a ghost for a body that has none; the answer says whether the ghost exists."""

    id: str
    pid: Pid
    uid: Uid


class ListBodies(Request[Sequence[HoldGhost]], kind="body-list"):
    """Name the bodies whose ghosts ended with the caller's earlier boot."""

    kept: Sequence[str] = ()
    """The ghosts that a family's failed move home has left in their places."""


# -- to the ghost's node -------------------------------------------------------------------------


class OrderGhost(Request[tuple[int, bytes]], kind="ghost-do"):
    """Make a call that only a member of the terminal's session may make: its result and data."""

    id: str
    order: GhostOrder
    fd: Fd
    value: Word
    size: Word
    flags: Annotated[int, range(8)]
    data: bytes


class DescriptorClosed(Request[None], kind="ghost-close"):
    """No process on the caller's node uses this descriptor of the ghost."""

    id: str
    fd: Fd


class BodyChanged(Request[None], kind="ghost-state"):
    """The body has stopped, continued or ended."""

    id: str
    status: Status
    others: bool
    """Other processes still use the descriptors of the ended body."""
    usage: Usage = ()


class UsersEnded(Request[None], kind="ghost-end"):
    """No process on the body's node uses the ghost's descriptors any more."""

    id: str


class BodyMoves(Request[bool], kind="ghost-moved"):
    """The body is about to continue on `node`; False if the ghost or that node is dead."""

    id: str
    node: NodeNumber
    fds: Sequence[Fd]
    """The descriptors that stay in use on the caller's node."""


class FindBody(Request[Natural], kind="ghost-where"):
    """Return the body's node; 0 if there is no such ghost."""

    id: str
    dead: Natural = 0
    """A node that the caller knows to be dead."""


# -- parents and children ------------------------------------------------------------------------


class ParentMoves(Request[None], kind="family-moved"):
    """To the parent's ghost or remnant: report on the children to `node` from now on."""

    pid: Pid
    node: NodeNumber


class ChildrenLost(Request[None], kind="family-lost"):
    """To the parent's node: no remnant on the caller's node reports on the children any more."""

    parent: Pid


class ChildChanged(Request[None], kind="child-state"):
    """To the parent's node: the placeholder is to get the real child's state."""

    parent: Pid
    pid: Pid
    status: Status
    usage: Usage = ()


class ChildLeft(Request[None], kind="child-left"):
    """To the parent's node: the child's home reports on the child from now on."""

    parent: Pid
    pid: Pid
    home: NodeNumber


class ChildReaped(Request[None], kind="child-reaped"):
    """To the child's node: the parent has collected the child's end."""

    parent: Pid
    pid: Pid


class ParentEnded(Request[None], kind="child-orphan"):
    """To the child's node: the parent has ended, and so its remnant is to end."""

    parent: Pid


class Clue(enum.IntEnum):
    """What a node knows of a child. A higher clue is the better one."""

    NONE = 0
    EXISTS = 1
    """The node has the child's ghost, or the child is in a move."""
    RUNS = 2
    ENDED = 3
    TIED = 4
    """The node reports on the child unasked."""


class Sighting(Record):
    clue: Clue
    status: Status = 0
    """For a child that runs there or has ended."""
    moves: Natural = 0
    """Without a clue: a number that changes whenever the child passes through the node."""


class SeekChild(Request[Sighting], kind="child-seek"):
    """To any node: say what is known of the child; wait a while for something else than `known`."""

    parent: Pid
    pid: Pid
    known: Sighting | None = None


class HeldChanged(Request[None], kind="held-changed"):
    """To all nodes: a held ghost has stopped, continued or ended; any may have a placeholder."""

    pid: Pid
    status: Status
