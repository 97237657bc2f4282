# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's answers.

A field has a default if an older supervisor does not send it. `ssi ls --json` and
`Cluster.status()` have the fields' names as their keys.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Message, Record
from ssi.host.cluster.losses import Loss
from ssi.host.far.placement import MAIN
from ssi.host.net.faults import Faults


class ControlAnswer(Record):
    """The base of answers; by itself, it only says that the request is done."""

    def dump(self) -> Message:
        """Return the answer for the wire."""
        return {"is": "done", **vars(self)}


class NodeStatus(Record):
    """A node whose kernel runs."""

    node: NodeNumber
    state: str
    ring: Sequence[int]
    quorate: bool
    view: int
    members: Sequence[int]
    init_node: int | None
    trouble: str
    pid: int
    host: str = MAIN


class PortStatus(Record):
    """A published port of this host."""

    port: str
    node: int | None
    """None for the cluster's address."""
    inner_port: int


class ClusterStatus(ControlAnswer):
    """A running cluster."""

    started: float | None
    nodes: Sequence[NodeStatus]
    lost: Sequence[Loss] = ()
    published: Sequence[PortStatus] = ()
    paused: str = ""
    """Who has paused the cluster, if anybody."""
    owner: int = 0
    id: int = 0
    separate: bool = False

    @property
    def running(self) -> list[int]:
        """The nodes whose kernels run."""
        return [row.node for row in self.nodes]

    @property
    def ready(self) -> list[int]:
        """The nodes that are up."""
        return [row.node for row in self.nodes if row.state == "ready"]


class NodesBooted(ControlAnswer):
    """The new nodes that are up, and those that could not join a large cluster."""

    nodes: list[NodeNumber]
    notes: Sequence[str]
    failed: Sequence[NodeNumber] = ()
    cancelled: bool = False
    """Whether the client has left, which has ended the new nodes."""


class NodesCrashed(ControlAnswer):
    """The nodes are gone."""

    nodes: list[NodeNumber]
    ends: bool = False
    """Whether the supervisor ends with them."""


class ClusterStopped(ControlAnswer):
    """All nodes are gone; `killed` did not leave in time."""

    killed: list[NodeNumber]


class NetFaults(ControlAnswer):
    """The faults of the interconnect."""

    faults: Faults


class PublishedPorts(ControlAnswer):
    """All ports that are published now."""

    published: Sequence[PortStatus]


class TaskStacks(ControlAnswer):
    """Where each task and thread of an ssid waits."""

    text: str


class ConsoleDetached(ControlAnswer):
    """A console's session is over."""

    lost: bool
    """Whether the node has ended; else the client has left."""
    reboots: bool = False
