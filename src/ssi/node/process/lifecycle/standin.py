# SPDX-License-Identifier: GPL-2.0-or-later
"""A stand-in's life: a process here that has the PID of a parent or leader on another node.

A stand-in lasts a little longer than its last user, because a shell's next command needs the same
stand-in.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace
from typing import Any, Self

from ssi.node.process.lifecycle.effects import Do, Poll
from ssi.node.process.lifecycle.table import Boots, Cell, TableEntry

LINGER_S = 30.0
VISITORS = "visitors."

User = Cell[Any]
"""The cell of a body or of a stand-in."""


class StandInPhase(enum.Enum):
    """The stage of a stand-in's life."""

    STARTING = enum.auto()
    """ssid is not connected yet. The PID may prove to be another process's."""
    LIVES = enum.auto()
    ENDING = enum.auto()
    GONE = enum.auto()


@dataclass(frozen=True, eq=False, repr=False)
class StandIn(TableEntry):
    """ssid's record of one stand-in.

    The ID is the PID; VISITORS and `devices`; or for a substitute, a taken PID and its session.
    """

    SAVED = ("pid", "devices", "leads", "parent")

    pid: int
    """0 until a visitors' stand-in or a substitute exists."""
    devices: int
    """The node whose /dev the stand-in's children have."""
    leads: bool
    """The stand-in leads a session."""
    parent: int = 0
    """The stand-in above; 0 for none."""

    phase: StandInPhase = StandInPhase.STARTING
    users: frozenset[User] = frozenset()
    """The bodies and stand-ins that are forked from this stand-in, or join its group."""
    starting: frozenset[User] = frozenset()
    """The users that have no process yet."""
    doomed: bool = False
    """The process with this PID has ended."""
    linger: Poll | None = None
    failure: str = ""

    @property
    def is_gone(self) -> bool:
        return self.phase is StandInPhase.GONE

    @property
    def found_by(self) -> int:
        return self.pid if self.phase in {StandInPhase.LIVES, StandInPhase.ENDING} else 0

    @property
    def is_settled(self) -> bool:
        """Whether it is certain that the stand-in exists, or that it does not."""
        return self.phase in {StandInPhase.LIVES, StandInPhase.GONE}

    @property
    def is_for_visitors(self) -> bool:
        return self.id.startswith(VISITORS)

    @property
    def is_substitute(self) -> bool:
        return "." in self.id and not self.is_for_visitors

    @property
    def stands_for(self) -> int:
        """The PID that the stand-in's children take for their parent's; 0 for none."""
        return 0 if self.is_for_visitors else int(self.id.partition(".")[0])

    @property
    def job(self) -> str:
        """The stand-in's key in its parent."""
        return f"standin.{self.id}"

    def advance(self, _: Boots | None) -> Self:
        if self.phase is not StandInPhase.LIVES or self.is_for_visitors:
            return self
        if self.doomed and not self.starting:
            return replace(self, phase=StandInPhase.ENDING).do(Do.END)
        if self.users or self.linger:
            return self
        # A substitute keeps a number in use that its process may need here.
        linger = Poll(0, 0.0 if self.is_substitute else LINGER_S)
        return replace(self, linger=linger).do(linger)


def on_place(one: StandIn, above: StandIn) -> StandIn:
    """The stand-in is to be forked from `above`."""
    return replace(one, parent=above.pid, devices=above.devices)


def on_connect(one: StandIn, pid: int) -> StandIn:
    """The stand-in has reported its children. A stand-in with any PID learns it thus."""
    return replace(one, pid=one.pid or pid, phase=StandInPhase.LIVES)


def on_use(one: StandIn, user: User, *, starts: bool) -> StandIn:
    """A body or stand-in needs this stand-in; `starts` if the user has no process yet."""
    starting = one.starting | {user} if starts else one.starting - {user}
    return replace(one, users=one.users | {user}, starting=starting, linger=None)


def on_leave(one: StandIn, user: User) -> StandIn:
    """A user has ended, or has not been started."""
    return replace(one, users=one.users - {user}, starting=one.starting - {user})


def on_orphan(one: StandIn) -> StandIn:
    """The stand-in above ends."""
    return replace(one, parent=0)


def on_doom(one: StandIn) -> StandIn:
    """The process with this PID has ended. The kernel is to orphan the stand-in's children."""
    return replace(one, doomed=True)


def on_evict(one: StandIn) -> StandIn:
    """An arriving process needs the PID, or the PID of a stand-in above."""
    return one if one.users else on_kill(one)


def on_timeout(one: StandIn, linger: Poll) -> StandIn:
    """The stand-in has lingered."""
    return on_evict(one) if linger is one.linger else one


def on_kill(one: StandIn) -> StandIn:
    """The stand-in is to end at once, or has been killed."""
    return (
        replace(one, phase=StandInPhase.ENDING).do(Do.END)
        if one.phase is StandInPhase.LIVES
        else one
    )


def on_survive(one: StandIn) -> StandIn:
    """The stand-in cannot be killed. ssid tries again once it has lingered."""
    return replace(one, phase=StandInPhase.LIVES, doomed=False, linger=None)


def on_end(one: StandIn, failure: str = "") -> StandIn:
    """The stand-in has ended, has failed to start, or becomes its arriving process."""
    return replace(one, phase=StandInPhase.GONE, failure=failure)
