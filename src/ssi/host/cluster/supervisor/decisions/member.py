# SPDX-License-Identifier: GPL-2.0-or-later
"""One boot of a node: its phase, which the host knows, and its stage, which the node reports."""

from __future__ import annotations

import dataclasses
import enum

from ssi.common.errors import SsiError
from ssi.common.wire import Value


class Wanted(Value):
    """The boot waits until no voter sees the node's earlier boot, and for the end of a pause."""

    since_s: float
    timeout_s: float


class Launching(Value):
    """A host starts the kernel."""


class Recalled(Value):
    """A host starts the kernel, which is to be killed at once."""


class Failed(Value):
    """No kernel has come to run."""

    error: SsiError


class Running(Value):
    """The kernel runs."""

    since_s: float


class Killed(Value):
    """The kernel is being killed, and may still write."""

    loss: str
    """The reason for users; empty if the end was requested."""


class Ended(Value):
    """The kernel has ended or is cut off, but a server may have its writes until `until_s`."""

    loss: str
    boot_failure: str
    """The reason for a start that waits for the node."""
    until_s: float


class Dead(Value):
    """No write is left, and the death was announced."""

    boot_failure: str
    reboots: bool


Phase = Wanted | Launching | Recalled | Failed | Running | Killed | Ended | Dead


class Stage(enum.IntEnum):
    """How far the node's ssid has come. A restarted ssid begins anew, unless the node leaves."""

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
    """One boot of a node. Starts and fences hold this record, and so cannot hit a later boot."""

    number: int
    phase: Phase
    """Only `life` changes the phase, and never back."""
    stage: Stage = Stage.BOOTING
    is_clean: bool = False
    """Whether the node has said that it writes no more, and may be switched off with all."""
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
        """Whether the kernel may yet come to run."""
        return isinstance(self.phase, (Wanted, Launching, Recalled))

    @property
    def is_gone(self) -> bool:
        """Whether this boot is over."""
        return isinstance(self.phase, (Failed, Dead))

    @property
    def is_ready(self) -> bool:
        """Whether the node has come up."""
        return self.stage is Stage.READY

    @property
    def is_leaving(self) -> bool:
        """Whether the node has announced its end."""
        return self.stage >= Stage.LEAVING
