# SPDX-License-Identifier: GPL-2.0-or-later
"""The protocol that keeps the replicated state identical on all members.

A replica does no I/O: it receives the group's deliveries and returns the messages to send. All
members get the same messages and group changes in the same order.

A member that does not know the state asks for it (`ask`), and queues the operations that arrive.
The lowest member that knows the state answers (`state`). The asker applies the queued operations
that the answer does not contain. A member that returns from a network partition cannot trust its
state, so it discards the state and asks as well.

If all daemons died at the same time, no member knows the state, but each still has its saved copy.
Each such member tells an asking voter how many operations its copy contains (`ignorant`). When all
members have answered, and the ring has no other node, the voter with the most operations continues
from its copy (`begin`). The first voter of a cluster begins with an empty state.

A member that has saved an operation sends the proposer a receipt outside the group, if the proposer
waits for it. An operation that all living nodes have saved cannot be lost while one of these nodes
lives. A member that misses receipts asks for them (`poll`). A member that has learnt the state
tells all others (`seen`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from typing import Annotated

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import FEW, NodeNumber
from ssi.common.tagged import Tagged
from ssi.common.wire import Message, Natural, Record
from ssi.node.cluster.state.operation import Positive, load_operation
from ssi.node.cluster.state.state import State


class GroupMessage(Tagged):
    """The base of the messages between replicas."""


class Proposal(GroupMessage, kind="do"):
    """An operation; `number` counts the operations of one run of the sender."""

    run: Natural
    number: Positive
    operation: Message
    wants_receipts: bool = True


class Seen(GroupMessage, kind="seen"):
    """The sender has applied and saved this many operations."""

    index: Natural


class Receipt(GroupMessage, kind="receipt"):
    """As Seen, but only for the member `to`; may be lost, or overtake the group's messages."""

    to: NodeNumber
    index: Natural


class ReceiptPoll(GroupMessage, kind="poll"):
    """The sender wants receipts from `nodes`; if `urgent`, as messages of the group."""

    nodes: frozenset[NodeNumber]
    urgent: bool


class Ask(GroupMessage, kind="ask"):
    """Requests the state. It is `urgent` if no member has answered in time."""

    serial: Positive
    voter: bool
    urgent: bool


class StateAnswer(GroupMessage, kind="state"):
    """Answers `Ask` with each member's progress, and a snapshot that only the askers load."""

    to: Mapping[NodeNumber, Positive]
    """The number of each asker's request."""
    seen: Mapping[NodeNumber, Natural]
    known: Message


class Ignorant(GroupMessage, kind="ignorant"):
    """The sender does not know the state either; `index` is that of its saved copy, or -1."""

    to: NodeNumber
    serial: Positive
    voter: bool
    index: Annotated[int, range(-1, 2**53 + 1)]


class Begin(GroupMessage, kind="begin"):
    """Announces that the sender continues from its saved copy."""

    serial: Positive


_KINDS = {kind.KIND: kind for kind in GroupMessage.__subclasses__()}


def parse_message(data: bytes) -> GroupMessage:
    """Return the message in `data`, or raise ProtocolError."""
    message = wire.decode(data)
    return wire.load(_KINDS[wire.get_word(message, "is", _KINDS)], message)


def condense(messages: Iterable[GroupMessage]) -> list[GroupMessage]:
    """Return one member's unsent messages, without those that a later message covers."""
    kept: dict[object, GroupMessage] = {}
    askers: dict[int, int] = {}
    for place, message in enumerate(messages):
        key: object = type(message) if isinstance(message, Seen | Ask | StateAnswer) else place
        if isinstance(message, Receipt):
            key = Receipt, message.to
        kept.pop(key, None)
        kept[key] = message
        if isinstance(message, StateAnswer):
            askers.update(message.to)
            kept[key] = StateAnswer(askers, message.seen, message.known)
    return list(kept.values())


class Snapshot(Record):
    """A state, its count of operations, and the run and number of each sender's last operation.

    A later run of a sender has a higher number than an earlier one.
    """

    state: State
    index: Natural
    marks: Mapping[NodeNumber, tuple[Natural, Natural]]

    def apply(self, sender: int, message: Proposal) -> Snapshot:
        """Return the snapshot after an operation; a repeated operation changes nothing."""
        mark = message.run, message.number
        if mark <= self.marks.get(sender, (-1, 0)):
            return self
        state = self.state.apply(load_operation(message.operation))
        return Snapshot(state, self.index + 1, {**self.marks, sender: mark})


class Encoder:
    """Encodes snapshots like `wire.encode`, but caches the unchanged parts of the state."""

    def __init__(self) -> None:
        self._parts: dict[str, tuple[object, bytes]] = {}

    def encode(self, known: Snapshot) -> bytes:
        """Return a snapshot as one line."""
        for name, part in vars(known.state).items():
            if name not in self._parts or self._parts[name][0] is not part:
                self._parts[name] = part, wire.encode({name: part})[1:-2]
        parts = b",".join(text for _, text in self._parts.values())
        rest = wire.encode({"index": known.index, "marks": known.marks})
        return b'{"state":{%b},%b' % (parts, rest[1:])


class Replica:
    """One member's copy of the state, and its side of the replication protocol."""

    def __init__(self, me: int, saved: Snapshot | None = None) -> None:
        self._me = me
        self._saved = saved
        """The state that was known before; the fallback if all other members have forgotten too."""
        self.known: Snapshot | None = None
        """The present state; None while the state is not known."""
        self.seen: dict[int, int] = {}
        """The last index that each member with a known state has reported."""
        self._voter = self._founder = False
        self._ring: frozenset[int] = frozenset()
        self._members: frozenset[int] = frozenset()
        self._since: list[tuple[int, Proposal]] = []
        """Operations that have come while the state is not known."""
        self._serial = 0
        """The number of this member's request; after a change of the group the member asks
        again."""
        self._askers: dict[int, int] = {}
        """Other members' requests since the last change, not known to be answered."""
        self._answered: dict[int, int] = {}
        """The requests whose answers have been delivered since the last change."""
        self._ignorant: dict[int, Ignorant] = {}
        """The `Ignorant` answers to this member's request, by sender."""
        self._begun = False
        """A member has begun since the last change."""
        self._begin_sent = 0

    # -- events ------------------------------------------------------------------------------------

    def change(
        self, members: frozenset[int], left: frozenset[int], joined: frozenset[int], *, firm: bool
    ) -> list[GroupMessage]:
        """Handle a change of the group; return the messages to send.

        Not `firm`: other members' operations in the meantime may supersede this member's state.
        """
        self._members = members
        self._askers, self._answered = {}, {}
        self._begun = False
        for node in left | joined:
            self.seen.pop(node, None)
        if self._me in joined or not firm:
            self._forget()
        return [] if self.known else self._ask()

    def learn(self, *, voter: bool, founder: bool, ring: frozenset[int]) -> list[GroupMessage]:
        """Record whether this node votes, is the first voter, and which nodes are in the ring."""
        news = voter and not self._voter
        self._voter, self._founder, self._ring = voter, founder, ring
        if self.known or not self._members:
            return []
        return self._ask() if news else self._begin_if_due()

    def ask_again(self) -> list[GroupMessage]:
        """Return the request to repeat after a delay; no message if all is well."""
        if self.known or not self._members or (self._members == {self._me} and not self._voter):
            return []
        return [Ask(self._serial, self._voter, urgent=True)]

    def deliver(self, sender: int, message: GroupMessage) -> list[GroupMessage]:  # noqa: PLR0911
        """Handle the next message in the group's order; return the messages to send."""
        match message:
            case Proposal():
                return self._on_operation(sender, message)
            case Seen():
                self.seen[sender] = max(message.index, self.seen.get(sender, 0))
            case ReceiptPoll() if self.known and self._me in message.nodes:
                index = self.known.index
                return [Seen(index) if message.urgent else Receipt(sender, index)]
            case Ask():
                return self._on_ask(sender, message)
            case StateAnswer():
                return self._on_answer(message)
            case Ignorant() if (message.to, message.serial) == (self._me, self._serial):
                self._ignorant[sender] = message
                return self._begin_if_due()
            case Begin():
                return self._on_begin(sender, message.serial)
        return []

    def take_receipt(self, sender: int, index: int) -> None:
        """Record a receipt, unless its sender has left or forgotten the state since."""
        if sender in self.seen:
            self.seen[sender] = max(index, self.seen[sender])

    # -- asking ----------------------------------------------------------------------------------

    def _forget(self) -> None:
        self._saved = self.known or self._saved
        self.known = None
        self.seen.pop(self._me, None)
        self._since = []

    def _ask(self) -> list[GroupMessage]:
        self._serial += 1
        self._ignorant = {}
        return [Ask(self._serial, self._voter, urgent=False)]

    def _on_ask(self, joiner: int, ask: Ask) -> list[GroupMessage]:
        if ask.urgent and self._answered.get(joiner) == ask.serial:
            return []  # the repetition has crossed the answer
        self._answered.pop(joiner, None)
        if joiner != self._me:
            self.seen.pop(joiner, None)
        if self.known:
            # An urgent request was not answered in time: the lowest member may hang.
            lower = sum(node < self._me for node in self.seen)
            mine = joiner != self._me and lower < (FEW if ask.urgent else 1)
            return [self._answer(joiner, ask.serial)] if mine else []
        self._askers[joiner] = ask.serial
        index = self._saved.index if self._saved else -1
        return [Ignorant(joiner, ask.serial, self._voter, index)] if ask.voter else []

    def _answer(self, joiner: int, serial: int) -> StateAnswer:
        assert self.known
        return StateAnswer({joiner: serial}, dict(self.seen), vars(self.known))

    def _on_answer(self, answer: StateAnswer) -> list[GroupMessage]:
        self._answered.update(answer.to)
        if self.known or answer.to.get(self._me) != self._serial:
            return []
        known = wire.load(Snapshot, answer.known)
        for node, index in answer.seen.items():
            if node in self._members and node not in self.seen and node not in self._askers:
                self.seen[node] = index
        return self._know(known)

    def _know(self, known: Snapshot) -> list[GroupMessage]:
        for sender, operation in self._since:
            with contextlib.suppress(ProtocolError):  # the other members have refused it too
                known = known.apply(sender, operation)
        self.known, self._since = known, []
        return [Seen(known.index)]

    # -- beginning -------------------------------------------------------------------------------

    def _begin_if_due(self) -> list[GroupMessage]:
        if self.known or not self._voter or self._begin_sent == self._serial:
            return []
        if self._me not in self._ignorant:
            return []  # this member's request has not arrived yet, or was made without a vote
        if not self._founder:
            # A node of the ring whose daemon is not running may have the newest copy.
            if not (self._ignorant.keys() >= self._members >= self._ring):
                return []
            voters = {n: one.index for n, one in self._ignorant.items() if one.voter}
            if self._me != max(voters, key=lambda n: (voters[n], -n)):
                return []
        self._begin_sent = self._serial
        return [Begin(self._serial)]

    def _on_begin(self, sender: int, serial: int) -> list[GroupMessage]:
        if self._begun or self._askers.get(sender) != serial:
            return []  # a change has overtaken the message, or another member was first
        self._begun = True
        if sender != self._me or self.known:
            return []
        messages = self._know(self._saved or Snapshot(State(), 0, {}))
        askers = {n: asked for n, asked in self._askers.items() if n != self._me}
        return [*(self._answer(n, asked) for n, asked in askers.items()), *messages]

    # -- operations ------------------------------------------------------------------------------

    def _on_operation(self, sender: int, message: Proposal) -> list[GroupMessage]:
        if self.known is None:
            self._since.append((sender, message))
            return []
        self.known = self.known.apply(sender, message)
        return [Receipt(sender, self.known.index)] if message.wants_receipts else []
