# SPDX-License-Identifier: GPL-2.0-or-later
"""One body: a process that runs here for a ghost of another node, as this daemon knows it."""

from __future__ import annotations

import asyncio
import dataclasses
import enum

from ssi.common.wire import Message


class Phase(enum.StrEnum):
    """The stage of a body's life cycle."""

    HERE = "here"
    """The body runs, is about to start, or has ended and its ghost does not know yet."""
    ARRIVES = "arrives"
    """The body is arriving from another node, and does not run yet."""
    LEFT = "left"
    """The body runs on another node now, and the process left here is about to be killed."""
    REMNANT = "remnant"
    """The process left here stays as long as its children are here."""
    OVER = "over"
    """The ghost has received the status; processes here may still use the ghost's descriptors."""
    LINK = "link"
    """No body: the record links descriptors here to a remnant on another node."""


@dataclasses.dataclass(slots=True, eq=False)
class Body:
    """ssid's record of one body."""

    id: str
    home: int
    """The ghost's node."""
    serial: int
    """The body's number on this node. A handle is this number and a descriptor's number."""
    phase: Phase = Phase.HERE
    pid: int = 0
    """0 until the body is started."""
    begun: int = 0
    parent: int = 0
    tty: int = 0
    """The device number of the body's terminal, on the ghost's node."""
    pinned: bool = False
    devices: int = 0
    """The node whose /dev the body has."""
    foreground: int = 0
    """The group here that has the terminal; 0 if the body has not given it away."""
    status: int | None = None
    """The body's final wait status."""
    job: str = ""
    """The body's key in its parent launcher; empty if the body replaced an existing process."""
    kept: bool = False
    """The ghost has left a fork at home for the processes that still use its descriptors."""
    handles: dict[int, int] = dataclasses.field(default_factory=dict)
    """How often each of the ghost's descriptors is open here."""
    twins: dict[int, list[int]] = dataclasses.field(default_factory=dict)
    """Duplicates of a descriptor: all are closed with it."""
    closing: list[int] | None = None
    """Descriptors that have been closed, and of which the ghost is about to hear."""
    ended: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Set once the body's status is known."""
    is_reported: bool = False
    """Whether a task reports the body's state changes to the ghost."""
    gone: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Nothing is left here of a body that has moved, or has ended."""
    states: asyncio.Queue[int] = dataclasses.field(default_factory=asyncio.Queue)

    @property
    def runs(self) -> bool:
        """Whether the body runs here."""
        return self.phase is Phase.HERE and self.pid != 0 and self.status is None

    @property
    def is_used(self) -> bool:
        """Whether a process here has one of the ghost's descriptors open."""
        return any(self.handles.values())

    def dump(self) -> Message:
        """Return the state that the next ssid needs."""
        fields = {name: getattr(self, name) for name in _SAVED}
        return {**fields, "handles": [*self.handles.items()], "twins": [*self.twins.items()]}

    @classmethod
    def load(cls, saved: Message) -> Body:
        """Read a saved body; raises ValueError, KeyError, TypeError."""
        fields = {name: saved[name] for name in _SAVED}
        handles, twins = dict(saved["handles"]), dict(saved["twins"])
        return cls(**{**fields, "phase": Phase(saved["phase"])}, handles=handles, twins=twins)


_SAVED = [
    "id", "home", "serial", "phase", "pid", "begun", "parent", "tty", "pinned", "devices",
    "foreground", "status", "job", "kept",
]  # fmt: skip
