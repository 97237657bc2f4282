# SPDX-License-Identifier: GPL-2.0-or-later
"""What a node says of a process that it sends, besides the images."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from ssi.common.wire import Message, Natural
from ssi.node.connections.moving import NONE, Moving
from ssi.node.migration.clocks import Clocks
from ssi.node.migration.locks import Lock
from ssi.node.process.caller import Pid
from ssi.node.process.descriptors import Descriptor
from ssi.node.process.family import Child
from ssi.node.process.ghost import Ghost


@dataclasses.dataclass(frozen=True, slots=True)
class File:
    """What a descriptor of the remote device is to lead to."""

    entry: Natural
    """CRIU's, for the open file."""
    node: Natural
    ghost: str
    """Who has it there: its ghost, or a remnant."""
    fd: Natural
    """Of that one."""
    flags: Natural
    process: Natural = 0
    """A handle that needs no ghost: a descriptor of a process. 0 for the others."""
    relay: bool = False
    """It is a socket."""
    opened: Descriptor | None = None
    """It is a file of the root, whose position others share."""

    def is_of(self, ghost: Ghost) -> bool:
        """Tell whether it leads to a descriptor of that ghost."""
        return self.ghost == ghost.id and not self.process

    def dump(self) -> Message:
        """Return it as a message, in which nothing is null."""
        return {**dataclasses.asdict(self), "opened": self.opened or {}}


@dataclasses.dataclass(frozen=True, slots=True)
class Wishes:
    """All of it."""

    pid: Pid
    home: Natural
    """The node of its ghost."""
    ghost: str
    """What that is called."""
    parent: Natural
    """0 for one that is to have none."""
    ancestors: Sequence[Pid]
    group: Pid
    session: Natural
    tty: Natural
    """Its terminal's number, 0 for none."""
    devices: Natural
    """The node whose /dev it has."""
    pinned: bool
    """Nobody moves it on."""
    files: Sequence[File]
    children: Sequence[Child]
    locks: Sequence[Lock]
    """What it has locked."""
    left: Sequence[Natural]
    """Descriptors of what stands for it there that others use where it comes from."""
    clocks: Clocks
    sockets: Moving = NONE
    """Of TCP and UDP."""
