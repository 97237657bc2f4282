# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's record of one incarnation of a node.

The *phase* is what the host knows about the kernel. The *stage* is what the node's ssid reports.
"""

from __future__ import annotations

import dataclasses
import enum

from ssi.common.errors import SsiError
from ssi.common.wire import Value


class Wanted(Value):
    """The boot waits until no voter sees the previous incarnation, and until a pause has ended."""

    since_s: float
    timeout_s: float


class Launching(Value):
    """A host is starting the kernel."""


class Recalled(Value):
    """A host is starting the kernel, which must be killed as soon as it runs."""


class Failed(Value):
    """The kernel was never started."""

    error: SsiError


class Running(Value):
    """The kernel is running."""

    since_s: float


class Killed(Value):
    """The kernel is being killed, and may still write."""

    loss: str
    """The reason to show to users; empty if the kill was requested."""


class Ended(Value):
    """The kernel has exited or is cut off, but a server may hold its writes until `until_s`."""

    loss: str
    boot_failure: str
    """The reason to report to a start that is waiting for the node."""
    until_s: float


class Dead(Value):
    """No write can reach the disk any more, and the death has been announced."""

    boot_failure: str
    reboots: bool


Phase = Wanted | Launching | Recalled | Failed | Running | Killed | Ended | Dead


class Stage(enum.IntEnum):
    """The progress of the node's ssid. A restarted ssid starts over, unless the node is leaving."""

    BOOTING = enum.auto()
    INIT = enum.auto()
    RING = enum.auto()
    LOCKS = enum.auto()
    MOUNTED = enum.auto()
    HELD = enum.auto()  # waits for the other joiners of a large cluster
    READY = enum.auto()
    STOPPING = enum.auto()
    LEAVING = enum.auto()
    LEFT = enum.auto()

    @property
    def shown(self) -> str:
        """The name for users, who know only the names of `PhaseReached`."""
        return (Stage.MOUNTED if self is Stage.HELD else self).name.lower()


@dataclasses.dataclass(slots=True, eq=False)
class Member:
    """One incarnation of a node.

    Starts and fence requests refer to this record, so they cannot affect a later incarnation.
    """

    number: int
    phase: Phase
    """Only the module `life` changes the phase, and only forwards."""
    stage: Stage = Stage.BOOTING
    is_clean: bool = False
    """Whether the node has reported that it has stopped writing, so that it may be switched off."""
    is_removed: bool = False
    """Whether a user has crashed this incarnation."""
    has_disk: bool = True
    boot: str = ""
    """The ID of this boot, as the node reports it."""
    trouble: str = ""
    """Why the node cannot continue without an administrator."""
    ring: tuple[int, ...] = ()
    ring_number: int = 0
    quorate: bool = False

    @property
    def is_pending(self) -> bool:
        """Whether the kernel is not running yet, but may still start."""
        return isinstance(self.phase, (Wanted, Launching, Recalled))

    @property
    def is_gone(self) -> bool:
        """Whether this incarnation is over."""
        return isinstance(self.phase, (Failed, Dead))

    @property
    def is_ready(self) -> bool:
        """Whether the node has come up."""
        return self.stage is Stage.READY

    @property
    def is_leaving(self) -> bool:
        """Whether the node has announced that it is leaving."""
        return self.stage >= Stage.LEAVING
