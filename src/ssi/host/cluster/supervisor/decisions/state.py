# SPDX-License-Identifier: GPL-2.0-or-later
"""The state of the supervisor's state machine: everything on which its decisions depend."""

from __future__ import annotations

import abc
import dataclasses
import enum
import math
from collections.abc import Sequence

from ssi.common.arbiter import Arbiter
from ssi.common.errors import SsiError
from ssi.common.hostmessages import Died, Fence
from ssi.common.tagged import Tagged
from ssi.common.wire import Value
from ssi.host.cluster.spec import ClusterSpec
from ssi.host.cluster.supervisor.decisions.effects import Effect, Tell
from ssi.host.cluster.supervisor.decisions.exports import Exports
from ssi.host.cluster.supervisor.decisions.journals import Journals
from ssi.host.cluster.supervisor.decisions.member import Member
from ssi.host.cluster.supervisor.decisions.suspects import Suspects
from ssi.host.net.faults import Faults


class Site(Value):
    """The host on which a node boots."""

    name: str
    cpus: int


class StartStep(enum.Enum):
    """The steps of a start, named after what they wait for. Only a large cluster has joiners."""

    KERNELS = enum.auto()  # the kernels of the nodes that boot together start
    TOGETHER = enum.auto()  # these nodes come up
    APART = enum.auto()  # each joiner forms a ring of its own
    JOURNALS = enum.auto()
    SWITCH = enum.auto()  # the switch lets the joiners reach the other nodes
    MOUNTS = enum.auto()
    SERVICES = enum.auto()
    UNDO = enum.auto()  # all nodes of a failed or cancelled start die
    DONE = enum.auto()


@dataclasses.dataclass(slots=True, eq=False)
class PendingStart:
    """A start of some nodes that is in progress. If it ends with an `error`, none of them runs."""

    nodes: Sequence[int]
    step: StartStep = StartStep.KERNELS
    size: int = 0
    """The number of nodes in the cluster after the start."""
    timeout_s: float = 0
    """The timeout of each step."""
    until_s: float = 0
    joiners: Sequence[int] = ()
    members: dict[int, Member] = dataclasses.field(default_factory=dict)
    awaited: list[Member] = dataclasses.field(default_factory=list)
    """The joiners that the step waits for."""
    failures: dict[int, SsiError] = dataclasses.field(default_factory=dict)
    """The joiners that have failed, and without which the start continues."""
    error: SsiError | None = None


@dataclasses.dataclass(slots=True, eq=False)
class Reboot:
    """A reboot in progress: the starts that follow when its nodes have left."""

    starts: list[PendingStart]
    rest: Sequence[int]
    """The nodes that start when these starts have ended."""


class FenceStep(enum.Enum):
    """The steps of a fence request, named after what they wait for."""

    NEXT_BOOT = enum.auto()  # the request is older than the victim's admission
    VERDICT = enum.auto()
    DEATH = enum.auto()
    RECORD = enum.auto()
    DONE = enum.auto()


@dataclasses.dataclass(slots=True, eq=False)
class OpenFence:
    """A fence request in progress. It lasts until the requester has recorded the answer."""

    requester: Member
    request: Fence
    step: FenceStep
    until_s: float
    victim: Member | None = None
    """The incarnation that has to die before the answer."""


class Rules(abc.ABC):
    """The decisions that depend on the kind of cluster. The module `rules` implements them."""

    @abc.abstractmethod
    def has_large_ring(self, size: int) -> bool:
        """Return whether `size` nodes need a longer token timeout, and must boot in isolation."""

    @abc.abstractmethod
    def on_death(self, state: State, member: Member) -> None:
        """A member's death has been announced."""

    @abc.abstractmethod
    def advance(self, state: State) -> None:
        """Continue the power-offs and reboots that the nodes have begun."""


class State:
    """The state of one cluster. Only `machine.step` and the functions that it calls change it."""

    def __init__(
        self, spec: ClusterSpec, rules: Rules, key: bytes, logs: str, slowness: int = 1
    ) -> None:
        self.spec = spec
        self.rules = rules
        self.key = key
        self.logs = logs
        self.slowness = slowness
        """The factor by which the driver lengthens the time that a boot may take."""
        self.token_ms = spec.token_ms
        self.faults = Faults()
        self.pausers: frozenset[str] = frozenset()
        self.is_stopping = False

        self.launching: dict[int, Member] = {}
        self.members: dict[int, Member] = {}
        """The incarnations that may write, from their launch until they are dead."""
        self.arbiter = Arbiter()
        self.exports = Exports()
        self.journals = Journals(self.members)
        self.suspects = Suspects(self.arbiter)

        self.fences: list[OpenFence] = []
        self.admitted_s: dict[int, float] = {}
        """When each node was last admitted. Older fence requests are for a past incarnation."""
        self.deaths: dict[int, Died] = {}
        """The message that announced the last death of each node."""
        self.leaves_s: dict[int, float] = {}
        """For each dead node that has not rebooted, the time to repeat its leave message."""

        self.starts: list[PendingStart] = []
        self.sites: dict[int, Site] = {}
        self.apart: frozenset[int] | None = frozenset()
        """The nodes that the switch isolates; None during a change."""
        self.rebooting: set[int] = set()
        """The nodes that leave for a reboot, until they are started again."""
        self.reboot_awaits: set[Member] = set()
        """The members that were voters when a node left for a reboot, and so know of it."""
        self.reboots: list[Reboot] = []

        self.now_s = 0.0
        """The time of the step, without the cluster's pauses."""
        self.wake_s = math.inf
        """The time at which a step is needed, even without an event."""
        self.effects: list[Effect] = []

    def is_due(self, at_s: float) -> bool:
        """Return whether a time has come; if not, ask for a step at that time."""
        if at_s > self.now_s:
            self.wake_s = min(self.wake_s, at_s)
        return at_s <= self.now_s

    def emit(self, effect: Effect) -> None:
        """Add an effect to those of this step."""
        self.effects.append(effect)

    def tell_all(self, message: Tagged) -> None:
        """Send a message to each member."""
        self.effects += [Tell(node, message) for node in self.members]
