# SPDX-License-Identifier: GPL-2.0-or-later
"""State that every member has: operations in one order, and a full copy for a joining member.

A replica is pure: it receives the group's deliveries and returns the messages to send. All members
get the same messages and changes in the same order.

A member that does not know the state asks (`ask`), and keeps the operations that arrive. The lowest
member that knows the state answers (`state`). The asker applies the kept operations that the answer
does not contain. A member that has lost other members and found them again cannot be sure of its
state: that member forgets the state and asks as well.

If all daemons have died at once, no member knows the state, but each member still has its saved
copy. Each ignorant member tells an asking voter how far that copy had come (`ignorant`). When all
members have answered, and the ring has no other node, the voter that had come furthest begins from
its copy (`begin`). The first voter of a cluster begins with an empty state.

A member reports how far it has come (`seen`) once that state is saved. An operation that all living
nodes have seen can no longer be lost while one of these nodes lives.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import MAX_NODE, NodeNumber
from ssi.common.wire import Message, Natural

S = TypeVar("S")

MAX_SERIAL = 2**53
MAX_RUN = 2**63


@dataclasses.dataclass(frozen=True)
class Machine(Generic[S]):
    """A state machine: the state's type in a message, the first state, and the operations.

    `apply(state, sender, operation)` must depend on nothing else; `apply` raises ProtocolError for
    an invalid operation.
    """

    kind: type[S]
    begin: S
    apply: Callable[[S, int, Message], S]


@dataclasses.dataclass(frozen=True, slots=True)
class Snapshot(Generic[S]):
    """A state, its count of operations, and run and number of each sender's last operation.

    A later run of a sender has a higher number than an earlier one.
    """

    state: S
    index: int
    marks: Mapping[int, tuple[int, int]]

    @classmethod
    def load(cls, machine: Machine[S], message: Message) -> Snapshot[S]:
        """Read a snapshot from a message, or raise ProtocolError."""
        return cls(
            wire.get(message, "state", machine.kind), wire.get(message, "index", Natural),
            wire.get(message, "marks", Mapping[NodeNumber, tuple[Natural, ...]]),
        )  # fmt: skip

    def apply(self, machine: Machine[S], sender: int, message: Message) -> Snapshot[S]:
        """Return the snapshot after an operation; a repeated operation changes nothing."""
        number = wire.get_int(message, "number", 1, MAX_SERIAL)
        mark = wire.get_int(message, "run", 0, MAX_RUN), number
        if mark <= self.marks.get(sender, (-1, 0)):
            return self
        state = machine.apply(self.state, sender, wire.get_object(message, "operation"))
        return Snapshot(state, self.index + 1, {**self.marks, sender: mark})


class Replica(Generic[S]):
    """One member's copy of a state."""

    def __init__(self, me: int, machine: Machine[S], saved: Snapshot[S] | None = None) -> None:
        self._me = me
        self._machine = machine
        self._saved = saved
        """The state that was known before; the fallback if all other members have forgotten too."""
        self.known: Snapshot[S] | None = None
        """The present state; None while the state is not known."""
        self.seen: dict[int, int] = {}
        """How far each member that knows the state has come, by the member's own report."""
        self._voter = self._founder = False
        self._ring: frozenset[int] = frozenset()
        self._members: frozenset[int] = frozenset()
        self._since: list[tuple[int, Message]] = []
        """Operations that have come while the state is not known."""
        self._serial = 0
        """The number of this member's request; after a change of the group the member asks
        again."""
        self._askers: dict[int, int] = {}
        """Other members' requests since the last change, not known to be answered."""
        self._ignorant: dict[int, tuple[bool, int]] = {}
        """For each ignorant member that received the request: whether it votes, its saved index."""
        self._begun = False
        """A member has begun since the last change."""
        self._begin_sent = 0

    # -- events ------------------------------------------------------------------------------------

    def change(
        self, members: frozenset[int], left: frozenset[int], joined: frozenset[int], *, firm: bool
    ) -> list[Message]:
        """Handle a change of the group; return the messages to send.

        Not `firm`: other members' operations in the meantime may supersede this member's state.
        """
        self._members = members
        self._askers = {}
        self._begun = False
        for node in left | joined:
            self.seen.pop(node, None)
        if self._me in joined or not firm:
            self._forget()
        return [] if self.known else self._ask()

    def learn(self, *, voter: bool, founder: bool, ring: frozenset[int]) -> list[Message]:
        """Record whether this node votes, is the first voter, and which nodes are in the ring."""
        news = voter and not self._voter
        self._voter, self._founder, self._ring = voter, founder, ring
        if self.known or not self._members:
            return []
        return self._ask() if news else self._begin_if_due()

    def ask_again(self) -> list[Message]:
        """Return the request to repeat after a delay; no message if all is well."""
        if self.known or not self._members:
            return []
        return [self._request(urgent=True)]

    def deliver(self, sender: int, message: Message) -> list[Message]:
        """Handle the next message in the group's order; return the messages to send."""
        kind = wire.get_text(message, "is")
        match kind:
            case "do":
                return self._hear_operation(sender, message)
            case "seen":
                self.seen[sender] = wire.get_int(message, "index", 0, MAX_SERIAL)
                return []
            case "ask":
                return self._hear_ask(sender, message)
            case "state":
                return self._hear_state(message)
            case "ignorant":
                return self._hear_ignorant(sender, message)
            case "begin":
                return self._hear_begin(sender, wire.get_int(message, "serial", 1, MAX_SERIAL))
            case _:
                raise ProtocolError(f"unknown kind {kind!r:.40}")

    # -- asking ----------------------------------------------------------------------------------

    def _forget(self) -> None:
        self._saved = self.known or self._saved
        self.known = None
        self.seen.pop(self._me, None)
        self._since = []

    def _ask(self) -> list[Message]:
        self._serial += 1
        self._ignorant = {}
        return [self._request(urgent=False)]

    def _request(self, *, urgent: bool) -> Message:
        return {"is": "ask", "serial": self._serial, "voter": self._voter, "urgent": urgent}

    def _hear_ask(self, joiner: int, message: Message) -> list[Message]:
        serial = wire.get_int(message, "serial", 1, MAX_SERIAL)
        voter, urgent = wire.get_flag(message, "voter"), wire.get_flag(message, "urgent")
        if joiner != self._me:
            self.seen.pop(joiner, None)
        if self.known:
            # An urgent request was not answered in time: `lowest` may name the wrong member.
            lowest = min(self.seen.keys() | {self._me})
            mine = joiner != self._me and (urgent or lowest == self._me)
            return [self._answer(joiner, serial)] if mine else []
        self._askers[joiner] = serial
        if not voter:
            return []
        index = self._saved.index if self._saved else -1
        return [{
            "is": "ignorant", "to": joiner, "serial": serial, "voter": self._voter, "index": index,
        }]  # fmt: skip

    def _answer(self, joiner: int, serial: int) -> Message:
        assert self.known
        return {
            "is": "state", "for": joiner, "serial": serial, "seen": self.seen, "known": self.known
        }  # fmt: skip

    def _hear_state(self, message: Message) -> list[Message]:
        receiver = wire.get_int(message, "for", 1, MAX_NODE)
        serial = wire.get_int(message, "serial", 1, MAX_SERIAL)
        if receiver != self._me or self.known or serial != self._serial:
            return []
        known = Snapshot.load(self._machine, wire.get_object(message, "known"))
        for node, index in wire.get(message, "seen", Mapping[NodeNumber, Natural]).items():
            if node in self._members and node not in self.seen and node not in self._askers:
                self.seen[node] = index
        return self._know(known)

    def _know(self, known: Snapshot[S]) -> list[Message]:
        self.known = known
        since, self._since = self._since, []
        for sender, operation in since:
            self.known = self.known.apply(self._machine, sender, operation)
        return [self._tell_seen()]

    # -- beginning -------------------------------------------------------------------------------

    def _hear_ignorant(self, sender: int, message: Message) -> list[Message]:
        receiver = wire.get_int(message, "to", 1, MAX_NODE)
        serial = wire.get_int(message, "serial", 1, MAX_SERIAL)
        voter, index = (
            wire.get_flag(message, "voter"),
            wire.get_int(message, "index", -1, MAX_SERIAL),
        )
        if receiver != self._me or serial != self._serial:
            return []
        self._ignorant[sender] = (voter, index)
        return self._begin_if_due()

    def _begin_if_due(self) -> list[Message]:
        if self.known or not self._voter or self._begin_sent == self._serial:
            return []
        if self._me not in self._ignorant:
            return []  # this member's request has not arrived yet, or was made without a vote
        if not self._founder:
            # A node of the ring whose daemon is away may have come furthest.
            if not (self._ignorant.keys() >= self._members >= self._ring):
                return []
            voters = {n: index for n, (voter, index) in self._ignorant.items() if voter}
            if self._me != max(voters, key=lambda n: (voters[n], -n)):
                return []
        self._begin_sent = self._serial
        return [{"is": "begin", "serial": self._serial}]

    def _hear_begin(self, sender: int, serial: int) -> list[Message]:
        if self._begun or self._askers.get(sender) != serial:
            return []  # a change has overtaken the message, or another member was first
        self._begun = True
        if sender != self._me or self.known:
            return []
        messages = self._know(self._saved or Snapshot(self._machine.begin, 0, {}))
        askers = {n: asked for n, asked in self._askers.items() if n != self._me}
        return [*(self._answer(n, asked) for n, asked in askers.items()), *messages]

    # -- operations ------------------------------------------------------------------------------

    def _hear_operation(self, sender: int, message: Message) -> list[Message]:
        if self.known is None:
            self._since.append((sender, message))
            return []
        self.known = self.known.apply(self._machine, sender, message)
        return [self._tell_seen()]

    def _tell_seen(self) -> Message:
        assert self.known
        return {"is": "seen", "index": self.known.index}
