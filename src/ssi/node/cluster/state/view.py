# SPDX-License-Identifier: GPL-2.0-or-later
"""Replicated state: the numbered membership, and the state of each node."""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Collection, Mapping, Sequence

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.cluster.state.operation import Operation, Positive

HISTORY = 256
"""The number of transitions that are remembered."""

LEFT = "the node has left"
LOST = "the node was lost"
"""The causes of the transition to KCLEANUP: an orderly departure, and any other death."""


class NodeState(enum.StrEnum):
    """OpenSSI's eight states of a node."""

    NEVERUP = "NEVERUP"
    COMINGUP = "COMINGUP"
    """The node's ssid has joined, but the node has not mounted the root file system yet."""
    UP = "UP"
    SHUTDOWN = "SHUTDOWN"
    """An orderly shutdown has begun. The node's services stop, and then it is GOINGDOWN."""
    GOINGDOWN = "GOINGDOWN"
    """The node terminates its processes and unmounts the root file system."""
    KCLEANUP = "KCLEANUP"
    """The node's death is confirmed; the other kernels recover its locks and journal."""
    UCLEANUP = "UCLEANUP"
    """rc.nodedown runs for the node."""
    DOWN = "DOWN"


ALIVE = frozenset({NodeState.COMINGUP, NodeState.UP, NodeState.SHUTDOWN, NodeState.GOINGDOWN})
LEAVING = frozenset({NodeState.SHUTDOWN, NodeState.GOINGDOWN})
_S = NodeState

LEGAL = {
    (_S.UP, _S.SHUTDOWN),
    (_S.UP, _S.GOINGDOWN),
    (_S.SHUTDOWN, _S.UP),
    (_S.SHUTDOWN, _S.GOINGDOWN),
}
"""The transitions that a user may request (clusternode_setstate); the rest are automatic."""

PREDECESSORS: Mapping[NodeState, Collection[NodeState]] = {
    _S.NEVERUP: (),
    _S.COMINGUP: (),
    _S.UP: (_S.COMINGUP, _S.SHUTDOWN),
    _S.SHUTDOWN: (_S.UP,),
    _S.GOINGDOWN: (_S.UP, _S.SHUTDOWN),
    _S.KCLEANUP: ALIVE,
    _S.UCLEANUP: (_S.KCLEANUP,),
    _S.DOWN: (_S.KCLEANUP, _S.UCLEANUP),
}
"""The states from which a node may enter each state; COMINGUP has an operation of its own."""


class Node(Record):
    """The state of one node; `boot` is its boot ID, `since` is a Unix time in seconds."""

    state: NodeState
    boot: str
    since: float


class Transition(Record):
    """One node's change of state, with the number of the resulting membership."""

    number: Natural
    time: float
    node: NodeNumber
    was: NodeState
    now: NodeState
    cause: str
    view: Natural

    @property
    def is_simple(self) -> bool:
        """Whether the node became UP, or ceased to be."""
        return (self.was is NodeState.UP) != (self.now is NodeState.UP)


class NodeEvent(Record):
    """A node's join or departure whose rc.nodeup or rc.nodedown script has not finished yet."""

    number: Natural
    kind: str
    node: NodeNumber


class Cordon(Record):
    """The mark of a node that receives no new work."""

    is_drained: bool = False
    """Whether the node also hands over the work that it has."""
    rivals: tuple[NodeNumber, ...] = ()
    """The nodes that have had work since the cordon. A service that prefers one is not here."""


class View(Record):
    """The membership. `number` grows by one with each change of `members`."""

    number: Natural = 0
    nodes: Mapping[NodeNumber, Node] = dataclasses.field(default_factory=dict)
    init_node: NodeNumber | None = None
    """Runs the cluster-wide services; when this node is lost, the lowest member takes over."""
    life: str = ""
    """Identifies this incarnation of the cluster: the boot ID of the first node."""
    booted: float = 0.0
    """The Unix time of the first node's boot, by that node's clock."""
    transitions: tuple[Transition, ...] = ()
    events: tuple[NodeEvent, ...] = ()
    cordons: Mapping[NodeNumber, Cordon] = dataclasses.field(default_factory=dict)

    @property
    def members(self) -> tuple[int, ...]:
        """The nodes that are up."""
        return tuple(sorted(n for n, node in self.nodes.items() if node.state is NodeState.UP))

    @property
    def workers(self) -> tuple[int, ...]:
        """The members that take new work."""
        return tuple(node for node in self.members if node not in self.cordons)

    def is_drained(self, node: int) -> bool:
        """Return whether `node` gives up all work that another node can take."""
        cordon = self.cordons.get(node)
        return self.state_of(node) in LEAVING or (cordon is not None and cordon.is_drained)

    def name_cordon(self, node: int) -> str:
        """Return "cordoned", "drained" or ""."""
        if node not in self.cordons:
            return ""
        return "drained" if self.cordons[node].is_drained else "cordoned"

    def choose(self, preferred: Sequence[int]) -> int | None:
        """Return the node for a service that runs once: the first available, or the init node."""
        for index, node in enumerate(preferred):
            if self.state_of(node) is NodeState.UP and not self.is_drained(node):
                rivals = self.cordons[node].rivals if node in self.cordons else ()
                if set(rivals).isdisjoint(preferred[:index]):
                    return node
        return self.init_node

    @property
    def alive(self) -> frozenset[int]:
        """The nodes whose death is not confirmed, members or not."""
        return frozenset(n for n, node in self.nodes.items() if node.state in ALIVE)

    @property
    def boots(self) -> dict[int, str]:
        """The boot ID of each node that is alive."""
        return {n: node.boot for n, node in self.nodes.items() if node.state in ALIVE}

    def state_of(self, node: int) -> NodeState:
        """Return the state of `node`, any number."""
        return self.nodes[node].state if node in self.nodes else NodeState.NEVERUP

    def boot_of(self, node: int) -> str:
        """Return the present or last boot ID of `node`."""
        return self.nodes[node].boot if node in self.nodes else ""

    def is_alive(self, node: int, boot: str) -> bool:
        """Return whether this boot of `node` has not ended."""
        return self.state_of(node) in ALIVE and self.boot_of(node) == boot

    def last_of(self, node: int) -> Transition | None:
        """Return the last transition of `node` that is remembered."""
        return next((each for each in reversed(self.transitions) if each.node == node), None)

    def list_younger(self, node: int) -> set[int]:
        """Return the nodes that have come up since `node` began its first and only boot."""
        first = self.last_of(node)
        if not first or first.was is not NodeState.NEVERUP:
            return set()
        later = (one for one in self.transitions if one.number > first.number)
        return {one.node for one in later if one.was is NodeState.COMINGUP}

    @property
    def last(self) -> int:
        """The number of the last transition, 0 before the first."""
        return self.transitions[-1].number if self.transitions else 0

    def move(self, node: int, state: NodeState, boot: str, time: float, cause: str) -> View:
        """Return the membership after `node`, with boot ID `boot`, has entered `state`."""
        was = self.state_of(node)
        nodes = {**self.nodes, node: Node(state, boot, time)}
        number = self.number + (NodeState.UP in {was, state})
        transition = Transition(self.last + 1, time, node, was, state, cause, number)
        moved = dataclasses.replace(
            self,
            number=number,
            nodes=nodes,
            events=(*self.events, *_list_events(transition)),
            transitions=(*self.transitions, transition)[-HISTORY:],
        )
        if node in self.cordons and state is NodeState.COMINGUP:
            # The new boot has no work to keep.
            moved = dataclasses.replace(moved, cordons={**self.cordons, node: Cordon(True)})
        return _settle(moved)


class Coming(Operation[View], kind="coming"):
    """Records that a node's ssid has joined."""

    node: NodeNumber
    boot: str
    time: float
    booted: float = 0.0
    """The Unix time of the node's boot."""

    def apply(self, now: View, _: View) -> View:
        node, former = self.node, now.boot_of(self.node)
        if node in now.alive:
            if self.boot == former:
                return now
            # A node cannot run twice, so its former boot is over.
            now = now.move(node, NodeState.KCLEANUP, former, self.time, "the node has rebooted")
        elif not now.life:
            now = dataclasses.replace(now, life=self.boot, booted=self.booted)
        return now.move(node, NodeState.COMINGUP, self.boot, self.time, "ssid has joined")


class SetState(Operation[View], kind="state"):
    """Change a node's state; an operation about a former boot or state changes nothing."""

    node: NodeNumber
    boot: str
    state: NodeState
    time: float
    cause: str

    def apply(self, now: View, _: View) -> View:
        if (
            self.boot != now.boot_of(self.node)
            or now.state_of(self.node) not in PREDECESSORS[self.state]
        ):
            return now
        return now.move(self.node, self.state, self.boot, self.time, self.cause)


class EventDone(Operation[View], kind="event-done"):
    """Records that the scripts of an event and of all earlier events have finished."""

    event: Positive

    def apply(self, now: View, _: View) -> View:
        left = tuple(event for event in now.events if event.number > self.event)
        return dataclasses.replace(now, events=left)


class SetCordon(Operation[View], kind="cordon"):
    """Cordon, drain or uncordon a node. A drained node stays drained when it is cordoned."""

    node: NodeNumber
    cordon: Cordon | None
    time: float

    def apply(self, now: View, _: View) -> View:
        cordons = dict(now.cordons)
        if self.cordon is None:
            cordons.pop(self.node, None)
        elif self.cordon.is_drained:
            cordons[self.node] = self.cordon
        elif self.node not in cordons:
            working = (node for node in now.members if not now.is_drained(node))
            cordons[self.node] = Cordon(rivals=tuple(working))
        return _settle(dataclasses.replace(now, cordons=cordons))


def _settle(view: View) -> View:
    """Return the membership with its init node and its cordons' rivals brought up to date."""
    cordons = {
        node: one if one.is_drained else Cordon(rivals=tuple(sorted({*one.rivals, *view.workers})))
        for node, one in view.cordons.items()
    }
    return dataclasses.replace(view, init_node=_choose_init(view), cordons=cordons)


def _choose_init(view: View) -> int | None:
    """Return the init node: a cordoned one only if it had the role, or no other can have it."""
    present = view.init_node
    if present is None:
        # A starting cluster waits for the lowest node that is coming up.
        lowest = min(view.alive - view.cordons.keys() or view.alive, default=None)
        return lowest if lowest in view.members else None
    state = view.state_of(present)
    if state is NodeState.UP and not (view.is_drained(present) and view.workers):
        return present
    return min(view.workers or view.members, default=present if state is _S.SHUTDOWN else None)


def _list_events(moved: Transition) -> list[NodeEvent]:
    if moved.now is NodeState.UP and moved.was is NodeState.COMINGUP:
        return [NodeEvent(moved.number, "nodeup", moved.node)]
    # rc.nodedown does not run for a node that was never up.
    if moved.now is NodeState.KCLEANUP and moved.was is not NodeState.COMINGUP:
        return [NodeEvent(moved.number, "nodedown", moved.node)]
    return []
