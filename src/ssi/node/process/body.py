# SPDX-License-Identifier: GPL-2.0-or-later
"""One body: a process that runs here for a ghost of another node, as this daemon knows it."""

from __future__ import annotations

import asyncio
import dataclasses
import enum

from ssi.common.wire import Message


class Life(enum.StrEnum):
    """How far one has come."""

    HERE = "here"
    """It runs, is about to be started, or has ended and its ghost has not heard so."""
    ARRIVES = "arrives"
    """It comes from another node, and does not run yet."""
    LEFT = "left"
    """It runs on another node by now, and what is left of it here is about to be killed."""
    REMNANT = "remnant"
    """What is left of it here stays as long as its children are here."""
    OVER = "over"
    """Its ghost has heard how it ended; others here may still use the ghost's descriptors."""
    LINK = "link"
    """None at all: descriptors of a remnant on its node lead here."""


@dataclasses.dataclass(slots=True, eq=False)
class Body:
    """One of them."""

    id: str
    home: int
    """The ghost's node."""
    serial: int
    """Which of this node's bodies: with a descriptor's number it makes the handle."""
    life: Life = Life.HERE
    pid: int = 0
    """0 until it is started."""
    begun: int = 0
    parent: int = 0
    tty: int = 0
    """The device number of its terminal, on the ghost's node."""
    pinned: bool = False
    devices: int = 0
    """The node whose /dev it has."""
    foreground: int = 0
    """The group here that has the terminal; 0 if the body has not given it away."""
    status: int | None = None
    """How it ended, as waitpid has it."""
    job: str = ""
    """What its parent's launcher calls it; empty for one that became it in its place."""
    kept: bool = False
    """The ghost has left somebody at home for those who still use its descriptors."""
    handles: dict[int, int] = dataclasses.field(default_factory=dict)
    """How often each of the ghost's descriptors is open here."""
    twins: dict[int, list[int]] = dataclasses.field(default_factory=dict)
    """Duplicates of a descriptor: all are closed with it."""
    closing: list[int] | None = None
    """Descriptors that have been closed, and of which the ghost is about to hear."""
    ended: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Its status is known."""
    reporter: asyncio.Task[None] | None = None
    """Tells the ghost how it fares."""
    gone: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Nothing is left here of a body that has moved, or has ended."""
    states: asyncio.Queue[int] = dataclasses.field(default_factory=asyncio.Queue)

    @property
    def runs(self) -> bool:
        """Whether it runs here."""
        return self.life is Life.HERE and self.pid != 0 and self.status is None

    @property
    def is_used(self) -> bool:
        """Whether somebody here has one of the ghost's descriptors open."""
        return any(self.handles.values())

    def dump(self) -> Message:
        """Return what the next daemon must know."""
        fields = {name: getattr(self, name) for name in _SAVED}
        return {**fields, "handles": [*self.handles.items()], "twins": [*self.twins.items()]}

    @classmethod
    def load(cls, saved: Message) -> Body:
        """Read it; raises ValueError, KeyError, TypeError."""
        fields = {name: saved[name] for name in _SAVED}
        handles, twins = dict(saved["handles"]), dict(saved["twins"])
        return cls(**{**fields, "life": Life(saved["life"])}, handles=handles, twins=twins)


_SAVED = [
    "id", "home", "serial", "life", "pid", "begun", "parent", "tty", "pinned", "devices",
    "foreground", "status", "job", "kept",
]  # fmt: skip
