# SPDX-License-Identifier: GPL-2.0-or-later
"""The state machine of a ghost process, whose body runs on another node (native/bin/onnode.c).

The ghost stops, continues and exits when the body does. A stopped ghost reads no requests and
cannot connect to ssid, and no event reports that it has stopped. ssid therefore polls a ghost
whenever it is waiting for it.
"""

from __future__ import annotations

import enum
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from signal import SIGKILL
from typing import Any, Self

from ssi.node.base.pids import origin_of
from ssi.node.base.usage import Usage
from ssi.node.cluster.ics.request import Request
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.effects import Do, Effect, Poll, Send, Share, TellGhost
from ssi.node.process.lifecycle.orders import CONTINUED, GhostOrder, Got, is_final
from ssi.node.process.lifecycle.table import Boots, TableEntry
from ssi.node.process.lifecycle.users import Users

BACK_S = 30.0
"""ssid gives up on a process that has not become a ghost within this time."""
POLL_S, IDLE_POLL_S, LONGEST_POLL_S = 0.01, 0.2, 2.0


class GhostKind(enum.StrEnum):
    """The purpose of a ghost."""

    GHOST = "ghost"
    """A ghost process on the home node, which keeps the PID, the parent and the terminal."""
    INTERMEDIATE = "remnant"
    """An intermediate ghost on another node that the process has left. It keeps the children."""
    CHILD_PROXY = "placeholder"
    """A child proxy, which represents a remote child of a local parent."""


class GhostPhase(enum.StrEnum):
    """The stage of a ghost's life."""

    STARTING = "starting"
    """ssid is requesting the start of the ghost's command, which may already run."""
    LIVES = "lives"
    ZOMBIE = "zombie"
    """A child proxy has exited, and its parent may migrate before reaping it."""
    KILLED = "killed"
    """ssid has killed the ghost, and hides it until its PID is free."""
    DEAD = "dead"
    """Other nodes have yet to be told of the ghost's death."""
    GONE = "gone"


class Contact(enum.Enum):
    """The state of a ghost's connection to this ssid."""

    NONE = enum.auto()
    EXPECTED = enum.auto()
    """The process must connect, or else it counts as dead."""
    CONNECTED = enum.auto()


class Dismissal(enum.Enum):
    """What remains of a ghost after its final request."""

    NONE = enum.auto()
    """The ghost has not been sent a final request."""
    FORK = enum.auto()
    """A fork is going to take over the record."""
    FINAL = enum.auto()
    """Nothing remains, or the ghost is already dead."""


class Tie(enum.Enum):
    """Whether a node reports on a child proxy's real child (process/relatives/childproxies.py)."""

    IN_DOUBT = enum.auto()
    SOUGHT = enum.auto()
    """This node polls for the child's state changes."""
    HOLDS = enum.auto()


class Sight(enum.Enum):
    """What a poll has found under the ghost's PID."""

    NOTHING = enum.auto()
    STOPPED = enum.auto()
    GHOST = enum.auto()
    PROGRAM = enum.auto()
    """The process has not become a ghost yet."""


@dataclass(frozen=True, eq=False, repr=False)
class Ghost(TableEntry):
    """ssid's record of one ghost."""

    SAVED = (
        "pid",
        "node",
        "start_time",
        "phase",
        "kind",
        "held",
        "inherits",
        "adopted",
        "parent",
        "below",
        "status",
        "former_end",
        "left_by",
        "dropped",
        "users",
        "notify",
        "counts",
    )

    pid: int
    node: int
    """The body's node."""
    start_time: int
    """The process's start time in ticks; 0 until the process exists."""
    phase: GhostPhase = GhostPhase.LIVES
    kind: GhostKind = GhostKind.GHOST
    held: bool = False
    """Whether this is a replacement ghost, which lacks the descriptors unless it `inherits`."""
    inherits: bool = False
    """Whether a replacement ghost has the descriptors of a ghost that a failed migration killed."""
    adopted: bool = False
    """Whether the ghost was left behind by a migration, or is a child proxy."""
    parent: int = 0
    """A child proxy's parent."""
    below: int = 0
    """For a child proxy: the node on which the parent's ghost reports on the real child."""
    status: int | None = None
    """The wait status with which the ghost is to exit."""
    former_end: int | None = None
    """The status of the child's proxy on the parent's previous node, if that proxy had exited."""
    left_by: int = -1
    """After the body's exit: the user ID of the fork that keeps the descriptors still in use."""
    dropped: frozenset[int] = frozenset()
    """Removed child proxies and departed bodies, whose exit ssid must not report."""
    users: Users = field(default_factory=Users)
    notify: tuple[int, ...] = ()
    """The nodes that have yet to be told of the ghost's death."""
    counts: dict[int, int] = field(default_factory=dict)
    """For each child here, the number of the last stop that the ghost has reported."""

    contact: Contact = Contact.NONE
    dismissal: Dismissal = Dismissal.NONE
    arrives: bool = False
    """Whether the child proxy's parent is being restored, and must get no SIGCHLD."""
    tie: Tie = Tie.IN_DOUBT
    search: int = 0
    """The number of the last search for a child proxy's real child."""
    is_lost: bool = False
    """Whether `status` results from the loss of the body's node."""
    change: int | None = None
    """The body's stop or continuation, until the ghost has followed."""
    stops: int = 0
    """The number of ssid's request to stop; 0 once the ghost runs again."""
    orders: tuple[Effect, ...] = ()
    """The effects that wait for the ghost's connection."""
    children: dict[int, messages.ChildChanged] = field(default_factory=dict)
    """The last state change of each local child, to be reported to the body."""
    outbox: tuple[Request[Any], ...] = ()
    """The requests for the body's node, in order."""
    sent: Send | None = None
    has_moved: bool = False
    """Whether the body has migrated since `sent` was sent."""
    shared: int | None = None
    """The PID from which the I/O proxy takes the descriptors."""
    serial: int = 0
    """The last number of a poll or of a request to stop."""
    poll: Poll | None = None
    polled_s: float = 0.0

    @property
    def is_gone(self) -> bool:
        return self.phase is GhostPhase.GONE

    @property
    def lives(self) -> bool:
        return self.phase in {GhostPhase.STARTING, GhostPhase.LIVES}

    @property
    def has_descriptors(self) -> bool:
        return self.inherits or not self.held

    @property
    def connected(self) -> bool:
        return self.contact is Contact.CONNECTED

    @property
    def over(self) -> bool:
        return self.dismissal is Dismissal.FINAL

    @property
    def found_by(self) -> int:
        return self.pid if self.lives or self.phase is GhostPhase.ZOMBIE else 0

    @property
    def starts(self) -> bool:
        """Whether ssid is to request the ghost's command."""
        return self.phase is GhostPhase.STARTING and self.status is None

    @property
    def is_settled(self) -> bool:
        """Whether the ghost is connected to this ssid, or never will be."""
        return self.connected or self.over

    @property
    def body_node(self) -> int:
        """The body's node; 0 if the parent is going to see the process exit."""
        return self.node if self.status is None and not self.over else 0

    @property
    def is_descriptor_holder(self) -> bool:
        """Whether this ghost only keeps descriptors for processes that its body left behind."""
        return self.kind is GhostKind.GHOST and (self.left_by >= 0 or self.users.ended)

    @property
    def reporter(self) -> int:
        """The node from which the ghost gets its state."""
        return self.below or self.node

    @property
    def awaits_child(self) -> bool:
        """Whether this is a child proxy that has not been told of the real child's exit."""
        return self.kind is GhostKind.CHILD_PROXY and self.lives and self.status is None

    @property
    def known_end(self) -> int | None:
        """The wait status of a child proxy's real child, if that child has exited."""
        return self.former_end if self.status is None else self.status

    def is_in_search(self, search: int) -> bool:
        """Return whether the answers of a search still count."""
        return self.awaits_child and self.tie is Tie.SOUGHT and self.search == search

    def stands_below(self, parent: int) -> bool:
        """Return whether this is a child proxy of `parent`."""
        return self.kind is GhostKind.CHILD_PROXY and self.parent == parent and self.found_by != 0

    def is_used_by(self, node: int) -> bool:
        """Return whether processes on `node` may use the ghost's descriptors."""
        return node == self.node or bool(self.users.list_open(node))

    def advance(self, boots: Boots | None) -> Self:
        ghost = _send(_poll(_end(_check_nodes(self, boots))) if self.lives else self)
        shares = ghost.lives and ghost.has_descriptors and not ghost.over
        shared = (ghost.pid if ghost.start_time else 0) if shares else None
        if shared != ghost.shared:
            ghost = replace(ghost, shared=shared).do(Share(shared))
        if ghost.connected and ghost.orders:
            ghost = replace(ghost, orders=()).do(*ghost.orders)
        return ghost  # type: ignore[return-value]


def _order(ghost: Ghost, *orders: Effect) -> Ghost:
    return ghost if ghost.over else replace(ghost, orders=ghost.orders + orders)


def _post(ghost: Ghost, *requests: Request[Any]) -> Ghost:
    return replace(ghost, outbox=ghost.outbox + requests)


def _poll_now(ghost: Ghost) -> Ghost:
    return replace(ghost, poll=None, polled_s=0.0)


def _check_nodes(ghost: Ghost, boots: Boots | None) -> Ghost:
    for node, fd in ghost.users.others:
        if boots is not None and node not in boots:
            ghost = on_close(ghost, node, fd)
    ghost, has_died = ghost.follow(ghost.reporter, boots)
    if ghost.kind is GhostKind.CHILD_PROXY and boots is not None:
        return _seek(on_doubt(ghost) if has_died and ghost.tie is Tie.HOLDS else ghost)
    return on_node_lost(ghost) if has_died else ghost


def _seek(ghost: Ghost) -> Ghost:
    """Search for a child proxy's real child, which may have outlived its reporting ghost."""
    if ghost.tie is not Tie.IN_DOUBT or not ghost.awaits_child or ghost.arrives:
        return ghost
    return replace(ghost, tie=Tie.SOUGHT, search=ghost.search + 1).do(Do.SEEK)


def _end(ghost: Ghost) -> Ghost:
    """Tell the ghost to exit once its body has exited, or its kept descriptors are unused."""
    if ghost.dismissal is not Dismissal.NONE:
        return ghost
    if ghost.status is None and ghost.kind is GhostKind.GHOST and ghost.users.gone:
        ghost = replace(ghost, status=0)
    if ghost.status is None or not ghost.connected:
        return ghost
    if ghost.is_lost and ghost.kind is GhostKind.GHOST:
        ghost = _order(ghost, Do.EXPLAIN)
    forks = ghost.left_by >= 0 and not ghost.users.gone
    ghost = _order(
        ghost, TellGhost(GhostOrder.STATE, value=ghost.status or 0, size=int(forks)), Do.WAKE
    )
    return replace(ghost, dismissal=Dismissal.FORK if forks else Dismissal.FINAL, change=None)


def _poll(ghost: Ghost) -> Ghost:
    is_urgent = ghost.change is not None or (
        ghost.status is not None and (not ghost.connected or ghost.stops)
    )
    if ghost.poll or not (is_urgent or ghost.contact is Contact.EXPECTED):
        return ghost
    shortest_s = POLL_S if is_urgent else IDLE_POLL_S
    delay_s = ghost.polled_s and min(max(ghost.polled_s / 4, shortest_s), LONGEST_POLL_S)
    poll = Poll(ghost.serial + 1, delay_s)
    return replace(ghost, serial=poll.number, poll=poll).do(poll)


def _send(ghost: Ghost) -> Ghost:
    if ghost.sent:
        return ghost
    if ghost.phase is GhostPhase.DEAD and not ghost.notify:
        return replace(ghost, phase=GhostPhase.GONE)
    if ghost.phase is GhostPhase.DEAD:
        notices: dict[GhostKind, Request[None]] = {
            GhostKind.GHOST: messages.KillBody(ghost.id),
            GhostKind.INTERMEDIATE: messages.ChildrenLost(ghost.pid),
            GhostKind.CHILD_PROXY: messages.ChildReaped(ghost.parent, ghost.pid),
        }
        send = Send(ghost.notify[0], notices[ghost.kind])
    elif ghost.lives and ghost.outbox:
        send = Send(ghost.node, ghost.outbox[0])
    else:
        return ghost
    return replace(ghost, sent=send, has_moved=False).do(send)


def _bury(ghost: Ghost, phase: GhostPhase, notify: Collection[int] = ()) -> Ghost:
    return replace(
        ghost, phase=phase, dismissal=Dismissal.FINAL, notify=tuple(notify), sent=None, orders=()
    )


# -- the ghost's process -------------------------------------------------------------------------


def on_restart(ghost: Ghost) -> Ghost:
    """A new ssid has loaded the record."""
    if ghost.lives:
        return replace(ghost, contact=Contact.EXPECTED)
    # The I/O proxy may still have the descriptors.
    ghost = replace(ghost, dismissal=Dismissal.FINAL, shared=0).do(Share(0))
    if ghost.phase is GhostPhase.KILLED:
        return on_kill(ghost)
    return ghost.do(Do.AWAIT_REAPED) if ghost.phase is GhostPhase.ZOMBIE else ghost


def on_born(ghost: Ghost, start_time: int) -> Ghost:
    """The process of a replacement ghost has been created."""
    return replace(ghost, start_time=start_time)


def on_connect(ghost: Ghost, start_time: int) -> Ghost:
    """The ghost has connected, and its command has been started."""
    if not ghost.lives:
        return ghost
    return replace(
        _poll_now(ghost),
        phase=GhostPhase.LIVES,
        start_time=start_time,
        contact=Contact.CONNECTED,
        orders=(TellGhost(GhostOrder.STARTED), *ghost.orders),
    )


def on_seen(ghost: Ghost, poll: Poll, sight: Sight) -> Ghost:
    """A poll has looked at the process."""
    if poll != ghost.poll or not ghost.lives:
        return ghost
    ghost = replace(ghost, poll=None, polled_s=ghost.polled_s + (poll.delay_s or POLL_S))
    if ghost.contact is Contact.EXPECTED and sight in {Sight.NOTHING, Sight.PROGRAM}:
        # A ghost that leaves a fork behind exits before the fork connects.
        may_come = sight is Sight.PROGRAM or ghost.left_by >= 0
        if not may_come or ghost.polled_s > BACK_S:
            return on_end(ghost)
    is_stopped = sight is Sight.STOPPED
    # A stopped process leaves a stopped intermediate ghost, which no report would continue.
    if ghost.status is not None or (is_stopped and ghost.kind is GhostKind.INTERMEDIATE):
        return ghost.do(Do.WAKE) if is_stopped else ghost
    return ghost if ghost.change is None else _follow_change(ghost, is_stopped=is_stopped)


def _follow_change(ghost: Ghost, *, is_stopped: bool) -> Ghost:
    """Stop or continue the ghost. A ghost that has not connected may be about to stop."""
    followed = replace(ghost, change=None)
    if ghost.change == CONTINUED:
        runs = ghost.connected and not ghost.stops
        # A running child proxy may appear stopped to its parent (process/table/stops.py).
        if is_stopped or (runs and ghost.kind is GhostKind.CHILD_PROXY):
            return on_resume(followed)
        return followed if runs else ghost
    if is_stopped or ghost.stops:
        return followed
    if not ghost.connected:
        return ghost
    stop = TellGhost(GhostOrder.STATE, number=ghost.serial + 1, value=ghost.change or 0)
    return _order(replace(followed, serial=stop.number, stops=stop.number), stop)


def on_resume(ghost: Ghost) -> Ghost:
    """The body of a stopped ghost continues."""
    return replace(ghost, stops=0).do(Do.RESUME)


def on_awake(ghost: Ghost, number: int) -> Ghost:
    """The ghost has stopped as requested, and runs again."""
    return replace(_poll_now(ghost), stops=0) if number == ghost.stops else ghost


def on_signal(ghost: Ghost, number: int, got: Got) -> Ghost:
    """The ghost has received a signal, which it repeats to each ssid until the body has it."""
    if ghost.kind is not GhostKind.GHOST:
        return _order(ghost, TellGhost(GhostOrder.TAKEN, number=number))
    return _post(ghost, messages.SignalBody(ghost.id, got, number))


def on_orphan(ghost: Ghost, parent: int = 1) -> Ghost:
    """The ghost's parent has exited, and `parent` has adopted the ghost."""
    request = messages.OrphanBody(ghost.id, parent if origin_of(parent) else 1)
    return _post(ghost, request) if ghost.kind is GhostKind.GHOST else ghost


def on_fork(ghost: Ghost, pid: int, start_time: int) -> Ghost:
    """A fork keeps the descriptors from now on, and is the ghost."""
    dismissal = Dismissal.FINAL if ghost.over else Dismissal.NONE
    return replace(ghost, pid=pid, start_time=start_time, status=None, dismissal=dismissal, stops=0)


def on_end(ghost: Ghost) -> Ghost:
    """The ghost's process has exited. If it was killed, the body is killed too."""
    if not ghost.lives:
        return ghost
    if ghost.kind is GhostKind.CHILD_PROXY:
        return _bury(ghost, GhostPhase.ZOMBIE).do(Do.AWAIT_REAPED)
    is_due = ghost.kind is GhostKind.GHOST and ghost.over
    return _bury(ghost, GhostPhase.DEAD, () if is_due else [ghost.node])


def on_kill(ghost: Ghost) -> Ghost:
    """The ghost is no longer needed, and no node is to be told of its death."""
    return _bury(ghost, GhostPhase.KILLED).do(Do.KILL, Do.AWAIT_REAPED)


def on_reaped(ghost: Ghost, here: int) -> Ghost:
    """The ghost's PID is free. A child that has migrated also has a ghost on its home node."""
    if ghost.phase is not GhostPhase.ZOMBIE:
        return on_forget(ghost) if ghost.phase is GhostPhase.KILLED else ghost
    return _bury(ghost, GhostPhase.DEAD, sorted({ghost.below, origin_of(ghost.pid)} - {0, here}))


def on_forget(ghost: Ghost) -> Ghost:
    """The process has not become a ghost after all, or its command has not been started."""
    return _bury(ghost, GhostPhase.GONE)


# -- the body ------------------------------------------------------------------------------------


def on_answer(ghost: Ghost, send: Send, answer: object) -> Ghost:
    """A request has been answered. `answer` is also None if the node is lost."""
    if send is not ghost.sent:
        return ghost
    ghost, request = replace(ghost, sent=None), send.request
    if ghost.phase is GhostPhase.DEAD:
        return replace(ghost, notify=ghost.notify[1:])
    if ghost.has_moved and not answer:
        return ghost  # the request follows the body
    ghost = replace(ghost, outbox=ghost.outbox[1:])
    if isinstance(request, messages.SignalBody):
        return _order(ghost, TellGhost(GhostOrder.TAKEN, number=request.once))
    return ghost


def on_status(ghost: Ghost, status: int) -> Ghost:
    """The ghost must stop, continue or exit. Only the first final status counts."""
    if ghost.status is not None:
        return ghost
    if is_final(status):
        return replace(_poll_now(ghost), status=status, change=None)
    return replace(_poll_now(ghost), change=status)


def on_body_change(ghost: Ghost, sender: int, report: messages.BodyChanged, uid: int) -> Ghost:
    """The body has stopped, continued or exited; the ghost belongs to user `uid`."""
    if sender != ghost.node:
        return ghost
    if not is_final(report.status):
        return on_status(ghost, report.status)
    if ghost.left_by >= 0:
        # A new ssid repeats the report. If it says that no user is left, no UsersEnded follows.
        return ghost if report.others else on_users_end(ghost, sender)
    users = replace(ghost.users, ended=not report.others)
    return on_status(replace(ghost, users=users, left_by=-1 if users.gone else uid), report.status)


def on_node_lost(ghost: Ghost) -> Ghost:
    """The body's node is dead."""
    ghost = replace(ghost, left_by=-1, is_lost=ghost.is_lost or ghost.status is None)
    return on_status(ghost, SIGKILL)


def on_move(ghost: Ghost, sender: int, request: messages.BodyMoves) -> Ghost:
    """The body is about to continue on another node; too late if the ghost is ending."""
    if ghost.body_node != sender:
        return ghost
    users = ghost.users.move(sender, request.node, request.fds)
    return replace(ghost, node=request.node, users=users, has_moved=True)


def on_close(ghost: Ghost, sender: int, fd: int) -> Ghost:
    """No process on a node uses one of the ghost's descriptors."""
    if not ghost.is_used_by(sender):
        return ghost
    ghost = replace(ghost, users=ghost.users.close(sender, fd))
    return _ask_alone(
        _order(ghost, TellGhost(GhostOrder.CLOSE, fd)) if ghost.users.is_unused(fd) else ghost
    )


def on_users_end(ghost: Ghost, sender: int) -> Ghost:
    """No process on the body's node uses any of the ghost's descriptors."""
    if sender != ghost.node:
        return ghost
    return _ask_alone(replace(ghost, users=replace(ghost.users, ended=True)))


def _ask_alone(ghost: Ghost) -> Ghost:
    """Ask an unused intermediate ghost to report if it has no children either."""
    is_unused = ghost.kind is GhostKind.INTERMEDIATE and ghost.users.gone
    return _order(ghost, TellGhost(GhostOrder.REAP)) if is_unused else ghost


def on_recall(ghost: Ghost, source: int, here: int, left: Collection[int]) -> Ghost:
    """The body is coming here, and leaves the descriptors `left` open on `source`."""
    return replace(ghost, users=ghost.users.move(source, here, left))


def on_home(ghost: Ghost, move: str) -> Ghost:
    """The connected ghost must become its body, and leave a fork if other nodes use its files."""
    if not ghost.users.others:
        return on_forget(ghost).do(TellGhost(GhostOrder.HOME, data=move.encode()))
    data = f"{move}\0{','.join(map(str, sorted(ghost.users.kept)))}".encode()
    ghost = replace(
        ghost, users=replace(ghost.users, ended=True), dismissal=Dismissal.FORK, change=None
    )
    return _order(ghost, TellGhost(GhostOrder.HOME, size=1, data=data))


def make_again(ghost: Ghost) -> Ghost:
    """Return the record to restore if the ghost fails to become its arriving body."""
    saved: dict[str, Any] = {**ghost.dump(), "adopted": True}
    return Ghost(**saved, contact=Contact.EXPECTED, children=ghost.children)


# -- the children of a ghost or intermediate ghost -----------------------------------------------


def on_child(ghost: Ghost, child: int, status: int, usage: Usage = ()) -> Ghost:
    """A child has exited, stopped or continued."""
    if child in ghost.dropped:
        return on_reap(ghost, child) if is_final(status) else ghost
    if child in ghost.children and ghost.children[child].status == status:
        return ghost
    change = messages.ChildChanged(ghost.pid, child, status, usage)
    return _post(replace(ghost, children={**ghost.children, child: change}), change)


def on_child_stop(ghost: Ghost, child: int, status: int, count: int) -> Ghost:
    """A child has stopped for the `count`th time. The ghost may have missed a continuation."""
    if count != ghost.counts.get(child, 1):
        ghost = on_child(replace(ghost, counts={**ghost.counts, child: count}), child, CONTINUED)
    return on_child(ghost, child, status)


def on_reap(ghost: Ghost, child: int) -> Ghost:
    """The body has reaped a child, or must not be told of the child's exit."""
    return _order(ghost, TellGhost(GhostOrder.REAP, number=child))


def on_child_reaped(ghost: Ghost, child: int) -> Ghost:
    """The ghost has reaped a child. Discard its report, which would pass for the real child's."""
    return replace(on_drop(ghost, child), dropped=ghost.dropped - {child})


def on_drop(ghost: Ghost, child: int) -> Ghost:
    """A child of the ghost is no longer the body's child."""
    children = {pid: change for pid, change in ghost.children.items() if pid != child}
    counts = {pid: count for pid, count in ghost.counts.items() if pid != child}
    return replace(ghost, children=children, counts=counts, dropped=ghost.dropped | {child})


def on_alone(ghost: Ghost) -> Ghost:
    """The ghost has no children any more."""
    return on_body_end(ghost) if ghost.users.gone else ghost


def on_body_end(ghost: Ghost) -> Ghost:
    """An intermediate ghost's body has exited. Only processes on its node lose descriptors."""
    return ghost.do(Do.KILL) if ghost.kind is GhostKind.INTERMEDIATE else ghost


def on_parent_move(ghost: Ghost, node: int) -> Ghost:
    """The body is on `node` from now on, and has new child proxies there."""
    return ghost if ghost.over else _post(replace(ghost, node=node), *ghost.children.values())


# -- child proxies -------------------------------------------------------------------------------


def on_claim(ghost: Ghost, parent: int, below: int, end: int | None = None) -> Ghost:
    """An arriving parent needs a child proxy: this intermediate ghost, or a future fork."""
    ghost, kind = replace(on_doubt(ghost), former_end=end), GhostKind.CHILD_PROXY
    return replace(ghost, kind=kind, adopted=True, parent=parent, below=below, arrives=True)


def on_arrived(ghost: Ghost) -> Ghost:
    """The child proxy's parent has resumed."""
    return replace(ghost, arrives=False)


def on_child_left(ghost: Ghost, home: int, *, has_children: bool) -> Ghost:
    """The child's home node reports on the child from now on."""
    is_intermediate = has_children or not ghost.users.gone
    return replace(on_doubt(ghost), below=home, node=ghost.node if is_intermediate else home)


def on_doubt(ghost: Ghost) -> Ghost:
    """It is uncertain whether the responsible node still reports on the child."""
    return replace(ghost, tie=Tie.IN_DOUBT)


def on_sighting(ghost: Ghost, search: int, node: int, seen: messages.Sighting) -> Ghost:
    """A search has finished, and `node` has the best information on the child."""
    if not ghost.is_in_search(search):
        return ghost
    if seen.clue is messages.Clue.TIED:
        # Reports from any node but the expected one were ignored, so ask that node again.
        tie = Tie.HOLDS if node == ghost.reporter else Tie.IN_DOUBT
        return replace(ghost, tie=tie, below=node, boot=(0, ""))
    if ghost.former_end is not None:
        return on_status(ghost, ghost.former_end)
    if seen.clue is messages.Clue.NONE:
        return on_node_lost(ghost)
    return ghost if seen.clue is messages.Clue.EXISTS else on_status(ghost, seen.status)


def on_retire(ghost: Ghost, *, has_children: bool) -> Ghost:
    """The child proxy's parent has left or exited.

    The proxy may remain as an intermediate ghost.
    """
    if ghost.over or ghost.status is not None or (ghost.users.gone and not has_children):
        return on_kill(ghost)
    return replace(ghost, kind=GhostKind.INTERMEDIATE, parent=0, below=0, arrives=False)
