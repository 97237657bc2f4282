# SPDX-License-Identifier: GPL-2.0-or-later
"""Replicated state under joins, losses, restarts of daemons and messages in any order."""

from __future__ import annotations

import dataclasses

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from ssi.common.errors import ProtocolError
from ssi.common.wire import Message, decode, encode
from ssi.node.cluster.state.replica import (
    Ask,
    Encoder,
    GroupMessage,
    Proposal,
    Receipt,
    ReceiptPoll,
    Replica,
    Seen,
    Snapshot,
    condense,
    parse_message,
)
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.timeline import RecordMove

MOST = 5


def make_operation(number: int) -> Message:
    """Return an operation that leaves its number in the timeline."""
    return RecordMove(number, "a process", 1, 2, 0.0).dump()


def list_done(snapshot: Snapshot) -> list[int]:
    """Return the numbers of the operations that have been applied, in their order."""
    return [event.pid for event in snapshot.state.timeline.events]


@dataclasses.dataclass
class Node:
    """A running node; its daemon may be down, but the daemon's saved state remains."""

    replica: Replica | None = None
    voter: bool = False
    saved: Snapshot | None = None
    knew: Snapshot | None = None
    runs: int = 0
    run: int = 0
    operations: int = 0
    sent: list[bytes] = dataclasses.field(default_factory=list)
    outstanding: dict[int, bytes] = dataclasses.field(default_factory=dict)


class Cluster(RuleBasedStateMachine):
    """A ring that delivers everything to all in one order, as corosync does."""

    def __init__(self) -> None:
        super().__init__()
        self.nodes: dict[int, Node] = {}
        self.acknowledged: list[int] = []
        self.receipts: list[tuple[int, Receipt]] = []
        self.delivered = 0
        self.numbers = 0
        self.runs = 0

    @property
    def group(self) -> dict[int, Replica]:
        return {n: node.replica for n, node in self.nodes.items() if node.replica}

    def send(self, node: int, messages: list[GroupMessage]) -> None:
        for message in messages:
            if isinstance(message, Receipt):
                self.receipts.append((node, message))
            else:
                self.nodes[node].sent.append(encode(message))

    @rule()
    def condense(self) -> None:
        for node in self.nodes.values():
            node.sent = [*map(encode, condense(map(parse_message, node.sent)))]

    @precondition(lambda self: self.receipts)
    @rule(data=st.data())
    def carry_receipts(self, data: st.DataObject) -> None:
        """Receipts come late, twice, in any order, or never."""
        for sender, receipt in data.draw(st.lists(st.sampled_from(self.receipts))):
            if receipt.to in self.group:
                self.group[receipt.to].take_receipt(sender, receipt.index)
        self.acknowledge()

    def change(
        self,
        joined: frozenset[int] = frozenset(),
        left: frozenset[int] = frozenset(),
        *,
        lost: bool = False,
    ) -> None:
        members = frozenset(self.group)
        for n, replica in self.group.items():
            firm = self.nodes[n].voter or not lost
            self.send(n, replica.change(members, left, joined, firm=firm))
            self.keep(n)
        self.learn()

    def learn(self, founder: int = 0) -> None:
        for n, replica in self.group.items():
            self.send(
                n,
                replica.learn(
                    voter=self.nodes[n].voter, founder=founder == n, ring=frozenset(self.nodes)
                ),
            )

    def keep(self, n: int) -> None:
        """After each call: save, and repeat the operations that were lost with the state."""
        node = self.nodes[n]
        assert node.replica
        known, knew = node.replica.known, node.knew
        node.knew = known
        if known is None:
            return
        node.saved = known
        if knew is None:
            last = known.marks.get(n, (-1, 0))
            again = [m for k, m in sorted(node.outstanding.items()) if (node.run, k) > last]
            node.sent += again

    def start_daemon(self, n: int) -> None:
        node = self.nodes[n]
        node.runs += 1
        self.runs += 1
        node.run = self.runs
        node.operations = 0
        node.knew = None
        node.sent, node.outstanding = [], {}
        node.replica = Replica(n, node.saved)
        self.change(joined=frozenset({n}))

    @precondition(lambda self: len(self.nodes) < MOST)
    @rule(data=st.data())
    def boot(self, data: st.DataObject) -> None:
        n = data.draw(st.sampled_from(sorted(set(range(1, MOST + 1)) - set(self.nodes))))
        self.nodes[n] = Node()
        self.learn()
        self.start_daemon(n)

    @precondition(lambda self: any(not node.voter for node in self.nodes.values()))
    @rule(data=st.data())
    def vote(self, data: st.DataObject) -> None:
        """The host lets a node mount; the first of all only if its daemon was never away."""
        first = not any(node.voter for node in self.nodes.values())
        others = sorted(n for n, node in self.nodes.items() if not node.voter)
        if not first:
            # A node takes its vote once it knows the state: it may soon be the only node left.
            others = [n for n in others if (r := self.nodes[n].replica) and r.known]
        else:
            others = [n for n in others if self.nodes[n].runs == 1 and self.nodes[n].replica]
        if others:
            n = data.draw(st.sampled_from(others))
            self.nodes[n].voter = True
            self.learn(founder=n if first else 0)

    @precondition(lambda self: self.nodes)
    @rule(data=st.data())
    def crash(self, data: st.DataObject) -> None:
        lost = data.draw(st.sets(st.sampled_from(sorted(self.nodes)), min_size=1))
        voted = any(node.voter for node in self.nodes.values())
        for n in lost:
            del self.nodes[n]
        if voted and not any(node.voter for node in self.nodes.values()):
            self.nodes.clear()  # the state is lost with the voters; the rest is not tried here
            self.acknowledged.clear()
            self.receipts.clear()
        self.change(left=frozenset(lost), lost=True)

    @precondition(lambda self: self.group)
    @rule(data=st.data())
    def kill_daemons(self, data: st.DataObject) -> None:
        some = st.sets(st.sampled_from(sorted(self.group)), min_size=1)
        self.kill(data.draw(st.just(set(self.group)) | some))

    def kill(self, killed: set[int]) -> None:
        for n in killed:
            self.nodes[n].replica = None
            self.nodes[n].sent = []
        self.change(left=frozenset(killed))

    @precondition(lambda self: len(self.group) < len(self.nodes))
    @rule(data=st.data())
    def restart_daemon(self, data: st.DataObject) -> None:
        self.start_daemon(data.draw(st.sampled_from(sorted(set(self.nodes) - set(self.group)))))

    @precondition(lambda self: any(r.known for r in self.group.values()))
    @rule(data=st.data())
    def operate(self, data: st.DataObject) -> None:
        self.operate_on(
            data.draw(st.sampled_from(sorted(n for n, r in self.group.items() if r.known)))
        )

    def operate_on(self, n: int) -> None:
        self.numbers += 1
        node = self.nodes[n]
        node.operations += 1
        message = encode(Proposal(node.run, node.operations, make_operation(self.numbers)))
        node.outstanding[node.operations] = message
        node.sent.append(message)

    @precondition(lambda self: any(node.sent for node in self.nodes.values()))
    @rule(data=st.data(), count=st.integers(1, 25))
    def deliver(self, data: st.DataObject, count: int) -> None:
        for _ in range(count):
            if senders := sorted(n for n, node in self.nodes.items() if node.sent):
                self.deliver_from(data.draw(st.sampled_from(senders)))

    def deliver_from(self, sender: int) -> None:
        message = parse_message(self.nodes[sender].sent.pop(0))
        self.delivered += 1
        for n, replica in self.group.items():
            self.send(n, replica.deliver(sender, message))
            self.keep(n)
        self.acknowledge()

    def deliver_all(self) -> None:
        while senders := [n for n, node in self.nodes.items() if node.sent]:
            self.deliver_from(senders[0])

    def acknowledge(self) -> None:
        """Let a node acknowledge its operations once all living nodes have seen them."""
        for n, replica in self.group.items():
            node = self.nodes[n]
            if replica.known is None or any(
                replica.seen.get(other, -1) < replica.known.index for other in self.nodes
            ):
                continue
            run, done = replica.known.marks.get(n, (-1, 0))
            for number in [k for k in node.outstanding if run == node.run and k <= done]:
                operation = decode(node.outstanding.pop(number))["operation"]
                self.acknowledged.append(operation["pid"])

    @precondition(lambda self: any(node.voter for node in self.nodes.values()))
    @rule()
    def settle(self) -> None:
        """At rest, with all daemons up, each knows the state and has acknowledged everything."""
        for n in sorted(set(self.nodes) - set(self.group)):
            self.start_daemon(n)
        for _ in range(3):
            self.deliver_all()
            for n, replica in self.group.items():
                self.send(n, replica.ask_again())
        self.send(min(self.group), [ReceiptPoll(frozenset(self.nodes), urgent=True)])
        self.deliver_all()
        assert all(replica.known for replica in self.group.values())
        assert not any(node.outstanding for node in self.nodes.values())

    @invariant()
    def all_who_know_know_the_same(self) -> None:
        known = [r.known for r in self.group.values() if r.known]
        assert all(snapshot == known[0] for snapshot in known)

    @invariant()
    def nothing_is_done_twice_and_nothing_is_lost(self) -> None:
        for replica in self.group.values():
            if replica.known:
                done = list_done(replica.known)
                assert len(set(done)) == len(done)
                assert set(self.acknowledged) <= set(done)
                # Not even an unacknowledged operation is lost while a node lives that has saved it.
                for node in self.nodes.values():
                    assert node.saved is None or set(list_done(node.saved)) <= set(done)


TestReplica = Cluster.TestCase
TestReplica.settings = settings(max_examples=60, stateful_step_count=60)


@pytest.mark.parametrize("last", [1, 2])
def test_the_member_with_the_highest_index_begins(last: int) -> None:
    cluster = Cluster()
    for n in (1, 2):
        cluster.nodes[n] = Node(voter=n == 1)
        cluster.start_daemon(n)
        cluster.learn(founder=1)
        cluster.deliver_all()
    cluster.nodes[2].voter = True
    cluster.learn()
    first = 3 - last
    cluster.kill({first})
    cluster.operate_on(last)
    cluster.deliver_all()
    cluster.kill({last})
    cluster.start_daemon(first)
    cluster.deliver_all()
    # The other node is in the ring, and may know more.
    assert not cluster.group[first].known
    cluster.start_daemon(last)
    cluster.deliver_all()
    assert [r.known and list_done(r.known) for r in cluster.group.values()] == [[1], [1]]


def test_a_hundred_joiners_get_one_answer_and_an_operation_is_one_message() -> None:
    cluster = Cluster()
    cluster.nodes = {n: Node(voter=n == 1) for n in range(1, 102)}
    cluster.start_daemon(1)
    cluster.learn(founder=1)
    cluster.deliver_all()
    for n in range(2, 102):
        cluster.start_daemon(n)
    cluster.condense()
    for n in range(2, 102):
        cluster.deliver_from(n)
    cluster.condense()
    assert sum(len(node.sent) for node in cluster.nodes.values()) == 1
    cluster.deliver_all()

    cluster.delivered = 0
    cluster.operate_on(50)
    cluster.deliver_all()
    for sender, receipt in cluster.receipts:
        assert not cluster.acknowledged
        cluster.group[receipt.to].take_receipt(sender, receipt.index)
        cluster.acknowledge()
    assert (cluster.delivered, len(cluster.receipts), cluster.acknowledged) == (1, 101, [1])


def test_a_joiner_skips_an_invalid_operation_as_the_others_do() -> None:
    cluster = Cluster()
    cluster.nodes = {1: Node(voter=True), 2: Node()}
    cluster.start_daemon(1)
    cluster.learn(founder=1)
    cluster.deliver_all()
    cluster.start_daemon(2)
    cluster.deliver_from(2)
    # Node 1 has made its answer; both operations overtake the answer.
    invalid, valid = Proposal(1, 1, make_operation(-1)), Proposal(1, 2, make_operation(7))
    with pytest.raises(ProtocolError):
        cluster.group[1].deliver(1, invalid)
    for n, message in (2, invalid), (2, valid), (1, valid):
        cluster.group[n].deliver(1, message)
    cluster.deliver_all()
    assert [r.known and list_done(r.known) for r in cluster.group.values()] == [[7], [7]]


@pytest.mark.parametrize(
    "message",
    [
        {},
        {"is": "nope"},
        {"is": "ask"},
        {"is": "ask", "serial": -1},
        {"is": "state"},
        {"is": "state", "to": 0, "serial": 1, "seen": {}, "known": {}},
        {"is": "begin"},
        {"is": "seen", "index": "1"},
        {"is": "do", "run": 1, "number": 0, "operation": {}},
        {"is": "ignorant", "to": 1, "serial": 1, "voter": 1, "index": 1},
    ],
)
def test_refuses(message: Message) -> None:
    with pytest.raises(ProtocolError):
        parse_message(encode(message))


def test_the_encoder_writes_what_the_wire_writes() -> None:
    encoder, known = Encoder(), Snapshot(State(), 0, {})
    for number in 1, 2:
        known = known.apply(1, Proposal(1, number, make_operation(number)))
        assert encoder.encode(known) == encode(known)


def test_a_repeated_request_that_has_crossed_its_answer_gets_no_second_answer():
    member = Replica(1)
    member.known = Snapshot(State(), 0, {})
    member.change(frozenset({1, 2}), frozenset(), frozenset({2}), firm=True)
    [answer] = member.deliver(2, Ask(1, voter=False, urgent=False))
    member.deliver(1, answer)
    assert member.deliver(2, Ask(1, voter=False, urgent=True)) == []
    member.deliver(2, Seen(0))
    # A restarted ssid counts its requests from 1 again.
    member.change(frozenset({1, 2}), frozenset({2}), frozenset({2}), firm=True)
    assert member.deliver(2, Ask(1, voter=False, urgent=True))


def test_a_proposer_that_does_not_wait_gets_no_receipt():
    replica = Replica(2)
    replica.known = Snapshot(State(), 0, {})
    assert replica.deliver(1, Proposal(1, 1, make_operation(1), wants_receipts=False)) == []
    assert replica.deliver(1, Proposal(1, 2, make_operation(2))) == [Receipt(1, 2)]
