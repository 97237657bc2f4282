# SPDX-License-Identifier: GPL-2.0-or-later
"""Connects this node to the replicated state: proposes operations and reports changes.

`state.replica` implements the protocol without I/O. This module sends its messages through a
corosync process group, and saves the state in the ramdisk.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import ProtocolError, SsiError, TimedOut
from ssi.common.hostmessages import Died, Membership
from ssi.common.nodes import FEW, fold_nodes
from ssi.node.base.controlchannel import ControlChannel
from ssi.node.base.logs import set_view
from ssi.node.base.smallfiles import replace_file
from ssi.node.base.timens import read_boot_date
from ssi.node.base.waiting import lengthen
from ssi.node.cluster.cpg import MAX_MESSAGE, Change, Group
from ssi.node.cluster.members import Members, retry
from ssi.node.cluster.pieces import Pieces, split
from ssi.node.cluster.quorum import CorosyncError
from ssi.node.cluster.receipts import Receipts
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.replica import (
    Encoder,
    GroupMessage,
    Proposal,
    Receipt,
    ReceiptPoll,
    Replica,
    Snapshot,
    StateAnswer,
    condense,
    parse_message,
)
from ssi.node.cluster.state.state import BUDGET, State
from ssi.node.cluster.state.view import LEFT, LOST, Coming, NodeState, SetState, View

logger = logging.getLogger(__name__)

GROUP = "ssi"
SAVED = Path("/run/ssi/state.json")
BUSY_S = 0.005
AGAIN_S = 1.0
PATIENCE_EACH_S = 0.1
"""For each node of the ring: how long an answer may take before ssid asks all nodes for it."""
PAUSE_EACH_S = 0.03
"""For each node of the ring: how long messages gather while many nodes send."""
TURN_S = 0.5
"""The minimum time that a member waits for each lower member to propose a death first."""

OnChange = Callable[[State, State], None]


def _read_saved() -> Snapshot | None:
    """Return the state that the previous ssid saved, None if there is none."""
    try:
        return wire.load(Snapshot, wire.decode(SAVED.read_bytes()))
    except FileNotFoundError:
        return None
    except ProtocolError:
        logger.exception("%s", SAVED)
        return None


class Cluster:
    """This node's copy of the replicated state, and the interface for changing it.

    All members apply the same operations in the same order, so a proposal changes nothing until
    corosync has delivered it. A proposal stays outstanding, and may be sent again, until this node
    has applied it; its run and number keep the members from applying it twice.
    """

    def __init__(self, node: int, boot: str, members: Members, host: ControlChannel) -> None:
        self.node = node
        self.boot = boot
        self.changes = Changes()
        """Notified after each change of the state, and of the nodes that know the state."""
        self.on_change: list[OnChange] = []
        self.before_up: list[Callable[[], Awaitable[None]]] = []
        """Boot steps that run in the user environment before this node becomes a member."""
        self.members = members
        self._host = host
        self._said: Membership | None = None
        self.has_predecessor = SAVED.exists()
        """Whether an earlier ssid of this boot has taken part in the cluster."""
        self._replica = Replica(node, _read_saved())
        self._notified = State()
        self._knew: Snapshot | None = None
        self._run = time.time_ns()
        """Higher than any earlier run: members recognise late operations of earlier runs as old."""
        self._number = 0
        self._outstanding: dict[int, Proposal] = {}
        self._results: dict[int, asyncio.Future[tuple[State, int]]] = {}
        self._lost: set[int] = set()
        """Nodes that have dropped out of the group, and whose death is not confirmed."""
        self._dead: dict[int, tuple[str, str]] = {}
        """Each node's last confirmed death: the boot ID, and the cause."""
        self._reported: dict[int, str] = {}
        """The last boot of each node whose death this node has proposed."""
        self._saved: Snapshot | None = None
        self.state_bytes = 0
        self._encoder = Encoder()
        self._unsent: list[GroupMessage] = []
        self._is_dispatching = False
        self._queue: deque[bytes] = deque()
        self._pieces = Pieces()
        self._heard_s: dict[int, float] = {}
        self._receipts: Receipts | None = None
        self._daemons: frozenset[int] = frozenset()
        """The members of the group."""
        self._group: Group | None = None
        host.on(Died, self._on_died)
        members.on_facts = self._learn

    @property
    def known(self) -> State | None:
        """The state, None while this node has to ask for it: for decisions that can wait."""
        return self._replica.known.state if self._replica.known else None

    @property
    def state(self) -> State:
        """The last known state, also while this node asks again; at first an empty state."""
        return self.known or self._notified

    async def run(self) -> None:
        """Ask again from time to time while the state is not known, until cancelled."""
        while True:
            await self.changes.wait_for(lambda: self.known is None)
            daemons = self._daemons
            await asyncio.sleep(max(AGAIN_S, self.patience_s))
            # After a change of the group the replica has just asked.
            if self._group and daemons == self._daemons and not self._queue:
                self._take(self._replica.ask_again())

    @property
    def size(self) -> int:
        """The number of nodes in the group. Some may not be in the membership yet."""
        return max(1, len(self._daemons))

    @property
    def patience_s(self) -> float:
        """How long the group may take to answer, at its present size."""
        return PATIENCE_EACH_S * self.size

    async def wait_known(self, *, timeout_s: float | None = None) -> State:
        """Wait until the state is known; return it. Raises TimedOut."""
        if self.known:
            return self.known
        if not await self.changes.wait_within(timeout_s, lambda: self.known is not None):
            raise TimedOut(
                f"node{self.node} did not receive the cluster's state within {timeout_s:.0f} s",
                hint="`ssi ls -v` on the host shows what each node sees",
            )
        assert self.known
        return self.known

    # -- the group -------------------------------------------------------------------------------

    async def join(self) -> None:
        """Join the group of all daemons."""
        self._receipts = Receipts(self.node, self._on_receipts)
        self._group = await retry(lambda: Group(GROUP, self._on_message, self._on_group_change))
        self._listen()
        await retry(self._group.join)
        self._learn()

    def _listen(self) -> None:
        if self._group:
            asyncio.get_running_loop().add_reader(self._group.fileno(), self._dispatch)

    def _dispatch(self) -> None:
        assert self._group
        self._is_dispatching = True
        try:
            self._group.dispatch()
        except CorosyncError:
            self._part()
        finally:
            self._is_dispatching = False
        self._publish()
        if self._group is not None and self._is_crowded():
            loop = asyncio.get_running_loop()
            loop.remove_reader(self._group.fileno())
            loop.call_later(PAUSE_EACH_S * self.size, self._listen)

    def _is_crowded(self) -> bool:
        """Return whether many nodes are proposing. Each new state makes all services run."""
        since_s = asyncio.get_running_loop().time() - self.patience_s
        return sum(at_s > since_s for at_s in self._heard_s.values()) > FEW

    def _part(self) -> None:
        """Drop the group, as corosync is gone. Members notices the loss too, and acts."""
        if self._group:
            asyncio.get_running_loop().remove_reader(self._group.fileno())
            self._group = None
            self._queue.clear()

    def _learn(self) -> None:
        ring = self.members.view.members if self.members.view else ()
        self._take(
            self._replica.learn(
                voter=self.members.votes, founder=self.members.founds, ring=frozenset(ring)
            )
        )

    def _on_group_change(self, change: Change) -> None:
        self._daemons = change.members
        self._pieces.clear()
        self._lost |= change.lost
        # A node that was away may have continued without this node, or the other way round.
        firm = not change.merged & self._lost
        if not self.members.votes and change.lost:
            firm = False
        self._take(self._replica.change(change.members, change.left, change.joined, firm=firm))

    def _on_message(self, sender: int, piece: bytes) -> None:
        self._heard_s[sender] = asyncio.get_running_loop().time()
        try:
            if data := self._pieces.add(sender, piece):
                self._take(self._replica.deliver(sender, parse_message(data)))
        except ProtocolError as error:
            logger.warning("rejected a corosync message from node%d: %s", sender, error)

    def _on_receipts(self, indexes: dict[int, int]) -> None:
        for sender, index in indexes.items():
            self._replica.take_receipt(sender, index)
        self.changes.notify()

    def _take(self, messages: list[GroupMessage]) -> None:
        """Record the changes that a call of the replica made, and the replica's messages."""
        known, knew = self._replica.known, self._knew
        self._knew = known
        self._unsent += messages
        if known is None and knew is not None:
            self._save(knew)  # its receipts may be unsent
        elif known is not None and known is not knew:
            self._settle(known)
            if knew is None:
                self._repeat()
            if knew is None and self._dead:
                self._reported.clear()  # this state may lack a death that the former had
                self._plan_report()
        if not self._is_dispatching:
            self._publish()

    def _publish(self) -> None:
        """Save the state and send the replica's messages, once for each batch of deliveries."""
        if self._knew:
            self._save(self._knew)
        unsent, self._unsent = self._unsent, []
        for message in condense(unsent):
            self._send(message)
        self.changes.notify()

    def _save(self, known: Snapshot) -> None:
        if known is not self._saved:
            self._saved = known
            encoded = self._encoder.encode(known)
            self.state_bytes = len(encoded)
            replace_file(SAVED, encoded)
            self._notify(known.state)

    def _notify(self, now: State) -> None:
        before, self._notified = self._notified, now
        if before.view.number != now.view.number:
            set_view(now.view.number)
            logger.info("view %d: %s", now.view.number, fold_nodes(now.view.members))
        self._notify_host(now.view)
        for callback in self.on_change:
            callback(before, now)

    def _notify_host(self, view: View) -> None:
        said = Membership(
            view.number, list(view.members), view.init_node or 0, view.state_of(self.node).value
        )
        if said != self._said:
            self._said = said
            self._host.send(said)

    def _send(self, message: GroupMessage) -> None:
        if self._group is None or self._receipts is None:
            return
        if isinstance(message, Receipt):
            if message.to == self.node:
                self._replica.take_receipt(self.node, message.index)
            else:
                self._receipts.send(message)
            return
        data = wire.encode(message)
        pieces = split(data) if isinstance(message, StateAnswer) else [data]
        if len(pieces[0]) > MAX_MESSAGE:
            logger.error("a message is too large for corosync: %.80r", data)
            return
        self._queue += pieces
        if len(self._queue) == len(pieces):
            self._flush()

    def _flush(self, pause_s: float = BUSY_S) -> None:
        while self._queue and self._group:
            try:
                sent = self._group.send(self._queue[0])
            except CorosyncError:
                self._part()
                return
            if not sent:
                asyncio.get_running_loop().call_later(pause_s, self._flush, lengthen(pause_s))
                return
            self._queue.popleft()
            pause_s = BUSY_S

    def _on_died(self, died: Died) -> None:
        """Record a death that the host confirms."""
        self._dead[died.node] = (died.boot, LEFT if died.left else LOST)
        self._lost.discard(died.node)
        self._plan_report()

    def _plan_report(self) -> None:
        """Schedule the proposal of the deaths, after lower members have had time to do it."""
        view = self.state.view
        dead = {one for one, (boot, _) in self._dead.items() if view.boot_of(one) == boot}
        turn = sum(one < self.node for one in self._replica.seen.keys() - dead)
        wait_s = turn * max(TURN_S, self.patience_s)
        asyncio.get_running_loop().call_later(wait_s, self._report_deaths)

    def _report_deaths(self) -> None:
        for node, (boot, cause) in self._dead.items():
            if self.state.view.is_alive(node, boot) and self._reported.get(node) != boot:
                self._reported[node] = boot
                self.set_state(node, NodeState.KCLEANUP, cause)

    # -- operations ------------------------------------------------------------------------------

    def _settle(self, known: Snapshot) -> None:
        """Stop repeating this node's operations that have been applied."""
        run, last = known.marks.get(self.node, (-1, 0))
        if run != self._run:
            return
        for number in [n for n in self._outstanding if n <= last]:
            del self._outstanding[number]
            if (result := self._results.pop(number, None)) and not result.done():
                result.set_result((known.state, known.index))

    def _repeat(self) -> None:
        """Resend pending operations: a delivery while the state was unknown had no effect."""
        for _, message in sorted(self._outstanding.items()):
            self._send(message)

    def propose(self, operation: Operation[Any], *, wants_receipts: bool = False) -> int:
        """Propose an operation without waiting; return its number."""
        self._number += 1
        message = Proposal(self._run, self._number, operation.dump(), wants_receipts)
        self._outstanding[self._number] = message
        if self._replica.known:
            self._send(message)
        return self._number

    def is_pending(self, operation: Operation[Any]) -> bool:
        """Return whether `operation` is this node's last unapplied one for its part."""
        pending = (one.operation for one in reversed(self._outstanding.values()))
        return operation.dump() == next((one for one in pending if one["on"] == operation.PART), 0)

    async def commit(self, operation: Operation[Any], *, timeout_s: float) -> State:
        """Propose an operation; return the resulting state once every living node has that state.

        From then on the operation cannot be lost while one of these nodes lives. Raises TimedOut;
        the operation may still be applied later. Raises SsiError if the state is full.
        """
        if not self.state.has_room(operation, self.state_bytes):
            raise SsiError(
                f"the cluster's state is full: it uses {self.state_bytes} of {BUDGET} bytes",
                hint="remove some registers, message queues or programs registered with keepalive",
            )
        result: asyncio.Future[tuple[State, int]] = asyncio.get_running_loop().create_future()
        number = self.propose(operation, wants_receipts=True)
        self._results[number] = result
        index = -1
        try:
            async with asyncio.timeout(timeout_s):
                state, index = await result
                await self._wait_receipts(index)
        except TimeoutError as error:
            late = self._ignorant(index)
            raise TimedOut(
                f"the change was not completed within {timeout_s:.0f} s: "
                f"node {fold_nodes(late or {self.node})} has not confirmed it",
                hint="`cluster -v` shows which nodes are up",
            ) from error
        finally:
            self._results.pop(number, None)
        return state

    async def wait_applied(self) -> int:
        """Wait until this node has applied its proposals so far; return that state's index."""
        last = self._number
        await self.changes.wait_for(lambda: bool(self.known) and last not in self._outstanding)
        assert self._replica.known
        return self._replica.known.index

    async def wait_index(self, index: int) -> None:
        """Wait until this node's state has reached `index`."""
        replica = self._replica
        await self.changes.wait_for(lambda: bool(replica.known and replica.known.index >= index))

    async def wait_shared(self) -> None:
        """Wait until every living node knows the state that this node has now."""
        await self.wait_known()
        assert self._replica.known
        index = self._replica.known.index
        if late := self._ignorant(index):
            self._send(ReceiptPoll(frozenset(late), urgent=False))
            await self._wait_receipts(index)

    async def _wait_receipts(self, index: int) -> None:
        pause_s = self.patience_s
        while not await self.changes.wait_within(pause_s, lambda: not self._ignorant(index)):
            # A daemon outside the group sends `seen` when it returns.
            if late := self._ignorant(index) & self._daemons:
                self._send(ReceiptPoll(frozenset(late), urgent=True))
            pause_s *= 2

    def _ignorant(self, index: int) -> set[int]:
        """Return the living nodes that have not reached `index`."""
        alive = self.known.view.alive if self.known else frozenset({self.node})
        return {n for n in alive if self._replica.seen.get(n, -1) < index}

    def set_state(self, node: int, state: NodeState, cause: str) -> None:
        """Propose that `node` enters `state`, if the node's present state allows that."""
        self.propose(self._make_state_change(node, state, cause))

    async def commit_state(
        self, node: int, state: NodeState, cause: str, *, timeout_s: float
    ) -> None:
        """Propose a node's state, and wait until every living node knows; raises TimedOut."""
        await self.commit(self._make_state_change(node, state, cause), timeout_s=timeout_s)

    def _make_state_change(self, node: int, state: NodeState, cause: str) -> SetState:
        boot = self.boot if node == self.node else self.state.view.boot_of(node)
        return SetState(node, boot, state, time.time(), cause)

    async def come(self) -> None:
        """Propose that this node is coming up; return when the membership has this boot."""
        state = await self.wait_known()
        if not state.view.is_alive(self.node, self.boot):
            self.propose(Coming(self.node, self.boot, time.time(), read_boot_date()))
        await self.changes.wait_for(lambda: self.state.view.boot_of(self.node) == self.boot)

    async def rise(self) -> None:
        """Propose that this node is up, after its mount; return when the node is a member."""
        await self.come()
        self.set_state(self.node, NodeState.UP, "the node has mounted the root file system")
        before = {NodeState.NEVERUP, NodeState.COMINGUP}
        await self.changes.wait_for(lambda: self.state.view.state_of(self.node) not in before)
