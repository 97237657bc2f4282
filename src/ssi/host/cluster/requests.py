# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests on the supervisor's socket, and the messages of a console session.

A new `ssi` may meet an older supervisor: kinds and field names stay, and a new field has a default.
A request whose meaning changes gets a new kind, which an older supervisor refuses.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, ClassVar, Generic, TypeVar, get_args

from ssi.common import wire
from ssi.common.nodes import NodeNumber
from ssi.common.tagged import Tagged
from ssi.common.wire import Message
from ssi.host.cluster.answers import (
    ClusterStatus,
    ClusterStopped,
    ConsoleDetached,
    ControlAnswer,
    NetFaults,
    NodesBooted,
    NodesCrashed,
    PublishedPorts,
    TaskStacks,
)
from ssi.host.cluster.faults import Injected
from ssi.host.net.faults import FaultChange, Faults

A = TypeVar("A", bound=ControlAnswer)


class ControlRequest(Tagged):
    """The base of requests; a connection carries one."""

    TAG: ClassVar[str] = "do"


class Answered(ControlRequest, Generic[A]):
    """A request whose answer is an A."""

    @classmethod
    def load_answer(cls, message: Message) -> A:
        """Return the answer in `message`, or raise ProtocolError."""
        kind: type[A] = get_args(cls.__orig_bases__[0])[0]  # type: ignore[attr-defined]
        return wire.load(kind, message)


class Start(Answered[NodesBooted], kind="start"):
    """Boot the cluster's first nodes."""

    nodes: Sequence[NodeNumber]
    hosts: Mapping[NodeNumber, str] | None = None


class Add(Answered[NodesBooted], kind="add"):
    """Boot further nodes, each on its former host."""

    nodes: Sequence[NodeNumber]
    ssh_agent: str | None = None
    """The caller's SSH_AUTH_SOCK: the login that has started the cluster may be over."""


class AddOn(Add, kind="add-on"):
    """Boot further nodes on a host; an older supervisor must not ignore the host."""

    host: str = ""


class Remove(Answered[NodesCrashed], kind="rm"):
    """Crash nodes."""

    nodes: Sequence[NodeNumber]
    stays: bool | None = None
    """Whether the supervisor goes on without any node."""


class Stop(Answered[ClusterStopped], kind="stop"):
    """Have all nodes leave in order, and kill the late ones."""

    within_s: Annotated[int, range(3601)] | None = None


class GetStatus(Answered[ClusterStatus], kind="status"):
    """Return the state of the nodes."""


class Facts(Answered[ControlAnswer], kind="facts"):
    """Send the host's facts whenever they change."""


class Net(Answered[NetFaults], kind="net"):
    """Return the network's faults, after replacing them with `faults`, if given."""

    faults: Faults | None = None


class Fault(Answered[Injected], kind="change-faults"):
    """Make changes to the faults of `ssi fault` at once; return the faults."""

    changes: Sequence[FaultChange]
    block: str | None = None
    """A name for these changes, which replace the earlier changes of that name."""


class Corrupt(Answered[ControlAnswer], kind="corrupt"):
    """Invert some bytes of a node's file."""

    node: NodeNumber
    path: str
    offset: wire.Natural
    count: Annotated[int, range(1, (1 << 20) + 1)]


class Pause(Answered[ControlAnswer], kind="pause"):
    """Pause the cluster, or let it go on."""

    paused: bool


class Steer(Answered[ControlAnswer], kind="steer"):
    """Pauses follow, each with an answer; the cluster goes on when the client ends."""

    debugged: NodeNumber | None = None


class GetStacks(Answered[TaskStacks], kind="tasks"):
    """Return the stacks of a node's ssid."""

    node: NodeNumber


class Disown(Answered[ControlAnswer], kind="disown"):
    """Let the cluster and its running commands outlive the owner."""


class Discard(Answered[ControlAnswer], kind="discard"):
    """End the cluster at once, and delete it."""


class Publish(Answered[PublishedPorts], kind="publish"):
    """Publish or withdraw ports."""

    ports: Sequence[str]
    remove: bool


class Exec(ControlRequest, kind="exec"):
    """Run a command; packets follow in both directions."""

    node: NodeNumber


class Attach(Answered[ConsoleDetached], kind="console"):
    """Attach to a console; with `past`, its recent output comes first."""

    node: NodeNumber
    past: bool


class ConsoleOutput(Tagged, kind="console"):
    """Bytes from a console."""

    data: bytes


class ConsoleInput(Tagged, kind="type"):
    """Bytes for a console."""

    data: bytes


class ConsoleSeen(Tagged, kind="seen"):
    """The client has shown so many bytes of the output."""

    bytes: Annotated[int, range(1, 2**31 + 1)]
