# SPDX-License-Identifier: GPL-2.0-or-later
"""The effects that a change of a record asks for. A result comes back as the named event."""

from __future__ import annotations

import enum
from typing import Any, NamedTuple

from ssi.node.cluster.ics.request import Request
from ssi.node.process.orders import GhostOrder


class Do(enum.Enum):
    """The effects that need nothing but the record."""

    SAVE = enum.auto()
    REMOVE = enum.auto()
    KILL = enum.auto()

    EXPLAIN = enum.auto()
    """Have the ghost say that its body's node was lost."""
    WAKE = enum.auto()
    """Let a stopped ghost read its orders. For its parent the ghost stays stopped."""
    RESUME = enum.auto()
    """Continue a stopped ghost, as the body has continued."""
    AWAIT_REAPED = enum.auto()
    """Wait until the ghost's PID is free: `on_reaped`."""
    SEEK = enum.auto()
    """Find out which node knows of a placeholder's child: `on_sighting`."""

    ROUTE = enum.auto()
    """Tell the porter where the body's handles lead."""
    WATCH = enum.auto()
    """Wait for the end of a body that is no launcher's child: `on_status`."""
    AWAIT_CLOSES = enum.auto()
    """Wait a moment for the closes of an exiting process: `on_waited`."""
    REPORT_GROUPS = enum.auto()
    """Tell homes of the groups that the body leaves behind: `on_groups_reported`."""
    HANG_UP = enum.auto()
    """Take parent and terminal from a body whose home is dead: `on_hung_up`."""
    RELEASE = enum.auto()
    """Forget the ended process in its launcher and in the stand-ins."""

    END = enum.auto()
    """End a stand-in: `on_end` or `on_survive`."""

    RESERVE = enum.auto()
    """Keep the kernel from giving out the numbers of groups that other nodes use."""


class TellGhost(NamedTuple):
    """Send an order to the connected ghost."""

    order: GhostOrder
    fd: int = -1
    number: int = 0
    value: int = 0
    size: int = 0
    data: bytes = b""


class Send(NamedTuple):
    """Repeat a request until `node` answers or is dead: `on_answer`."""

    node: int
    request: Request[Any]


class Share(NamedTuple):
    """Let other nodes use the descriptors of a process; 0 until it exists, None for no more."""

    pid: int | None


class Poll(NamedTuple):
    """After a delay, look at a ghost's process (`on_seen`), or at a stand-in (`on_timeout`)."""

    number: int
    delay_s: float


Effect = Do | TellGhost | Send | Share | Poll
