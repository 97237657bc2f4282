# SPDX-License-Identifier: GPL-2.0-or-later
"""One ghost: ssid's record, and functions for the ghost's process (native/onnode.c)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import os
import signal
import struct
from pathlib import Path

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node.libc import syscall
from ssi.node.local import Output
from ssi.node.process.caller import MAX_PID, MAX_UID
from ssi.node.process.orders import OWN_SIGNAL
from ssi.node.process.users import Users
from ssi.node.processes import read_stat, start_of

PROGRAM = "/usr/bin/onnode"
MAX_NUMBER = 2**63
_QUEUEINFO = 129  # x86-64
_INFO = struct.Struct("=iii4xIIi")
INFO_SIZE = 128
_QUIETLY = 0x551
"""The si_errno of a SIGCONT that the parent does not hear of (continue-quietly.patch)."""
LOOK_S = 0.2


class Kind(enum.StrEnum):
    """The purpose of a ghost."""

    GHOST = "ghost"
    """At the process's home, the ghost keeps the process's whole place."""
    REMNANT = "remnant"
    """On another node that the process has left, the remnant is the parent of its children."""
    PLACEHOLDER = "placeholder"
    """Below a parent that is here, the placeholder stands for an absent child."""


@dataclasses.dataclass(slots=True, eq=False)
class Ghost:
    """ssid's record of one ghost."""

    id: str
    pid: int
    node: int
    """The body's node."""
    begun: int
    """When the process began, in ticks."""
    output: Output | None = None
    """The connection to the ghost; None while the ghost reconnects to a new ssid."""
    starts: bool = False
    """ssid has requested the ghost's command, and knows of no process of the command yet."""
    held: bool = False
    """This node has rebooted since the body started: the descriptors are gone."""
    kind: Kind = Kind.GHOST
    adopted: bool = False
    """The ghost was left behind by a move, or is a placeholder."""
    parent: int = 0
    """A placeholder's parent."""
    left_by: int = -1
    """After the body's end: the user of the fork that keeps the descriptors still in use."""
    below: int = 0
    """For a placeholder: the node where the parent's ghost or remnant reports on the child."""
    children: dict[int, int] = dataclasses.field(default_factory=dict)
    """The wait statuses of children here of which the process is to hear."""
    dropped: set[int] = dataclasses.field(default_factory=set)
    """Removed placeholders and bodies that have moved on, whose end ssid must not report."""
    stops: int = 0
    """The number of ssid's order to stop as the body has; 0 once the ghost runs again."""
    over: bool = False
    """The ghost has been told of the body's end, or is dead itself."""
    users: Users = dataclasses.field(default_factory=Users)
    """The users of the ghost's descriptors."""
    waiting: dict[int, tuple[bytes, asyncio.Future[tuple[int, bytes]]]] = dataclasses.field(
        default_factory=dict
    )
    """Orders without an answer, by their numbers."""
    words: asyncio.Queue[tuple[str, Message]] = dataclasses.field(default_factory=asyncio.Queue)
    """The pending messages for the body's node, in order."""
    changes: Changes = dataclasses.field(default_factory=Changes)

    @property
    def is_settled(self) -> bool:
        """Whether the ghost is connected to this ssid, or never will be."""
        return self.output is not None or self.over

    def dump(self) -> Message:
        """Return the state that the next ssid needs."""
        return {
            "id": self.id, "node": self.node, "begun": self.begun, "held": self.held,
            "adopted": self.adopted, "kind": self.kind, "parent": self.parent, "below": self.below,
            "left_by": self.left_by,
            "dropped": sorted(self.dropped), "users": self.users.dump(),
        }  # fmt: skip

    def again(self) -> Ghost:
        """Return the record to reinstate if the ghost fails to become its arriving body."""
        users = Users.load(self.users.dump())
        return dataclasses.replace(
            self, output=None, adopted=True, stops=0, users=users, waiting={},
            changes=Changes(),
        )  # fmt: skip

    @classmethod
    def load(cls, pid: int, saved: Message) -> Ghost:
        """Read a saved ghost; raises ValueError, SsiError."""
        return cls(
            wire.get_text(saved, "id"), pid, wire.get_int(saved, "node", 1, MAX_NODE),
            wire.get_int(saved, "begun", 0, MAX_NUMBER), held=wire.get_flag(saved, "held"),
            adopted=wire.get_flag(saved, "adopted"), kind=Kind(wire.get_text(saved, "kind")),
            parent=wire.get_int(saved, "parent", 0, MAX_PID),
            below=wire.get_int(saved, "below", 0, MAX_NODE),
            left_by=wire.get_int(saved, "left_by", -1, MAX_UID),
            dropped=set(wire.get_ints(saved, "dropped", 0, MAX_PID)),
            users=Users.load(wire.get_object(saved, "users")),
        )  # fmt: skip


def is_process(ghost: Ghost) -> bool:
    """Tell whether the process that became this ghost is there."""
    if ghost.kind == Kind.PLACEHOLDER and not ghost.begun:
        return Path(f"/proc/{ghost.pid}").exists()  # the placeholder has just been born
    try:
        return start_of(ghost.pid) == ghost.begun
    except (OSError, ValueError, IndexError):
        return False


def is_stopped(pid: int) -> bool:
    """Tell whether a process is there, and stopped."""
    try:
        return read_stat(pid)[0] == "T"
    except (OSError, IndexError):
        return False


def has_set_off(pid: int) -> bool:
    """Wake a stopped ghost; tell whether the process is no longer a ghost."""
    try:
        is_ghost = Path(f"/proc/{pid}/exe").readlink().name == Path(PROGRAM).name
    except OSError:
        return True
    if is_ghost and is_stopped(pid):
        wake(pid)
    return not is_ghost


def wake(pid: int) -> None:
    """Let a stopped ghost read its orders. For its parent the ghost stays stopped, as the body."""
    _send_continue(pid, _QUIETLY)


def resume(pid: int) -> None:
    """Continue a stopped ghost, because the body continues."""
    _send_continue(pid, 0)


def _send_continue(pid: int, manner: int) -> None:
    """Send a SIGCONT that the ghost does not forward."""
    info = _INFO.pack(signal.SIGCONT, manner, -1, os.getpid(), 0, OWN_SIGNAL)
    with contextlib.suppress(ProcessLookupError):
        syscall(_QUEUEINFO, pid, signal.SIGCONT, info.ljust(INFO_SIZE, b"\0"))


async def wake_until_settled(ghost: Ghost) -> None:
    """Wait until the ghost has connected or ended. A stopped ghost cannot connect, so wake it."""
    while not ghost.is_settled:
        if is_stopped(ghost.pid):
            wake(ghost.pid)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                await ghost.changes.wait_for(lambda: ghost.is_settled)
