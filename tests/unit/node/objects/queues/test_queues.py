# SPDX-License-Identifier: GPL-2.0-or-later
"""Where POSIX message queues are: the replicated state."""

from __future__ import annotations

import dataclasses

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.objects import MOST, Claim, Home, Objects, Table, Take, check_name
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.objects.queues.homes import queue_name
from support.operations import transmit

NAME = queue_name("jobs/ä".encode())


def view_of(**boots: str) -> View:
    """Return a view in which these nodes are up: n1="boot" and so on."""
    nodes = {int(key[1:]): Node(NodeState.UP, boot, 0.0) for key, boot in boots.items()}
    return dataclasses.replace(View(), nodes=nodes)


def do(
    queues: Objects,
    view: View,
    operation: str,
    node: int,
    boot: str,
    name: str = NAME,
    table: Table = Table.QUEUE,
) -> Objects:
    """Return the objects after one operation."""
    return transmit(Claim(table, name, Home(node, boot)), do=operation).apply(queues, view)


BOTH = view_of(n1="a", n2="b")


def test_the_first_claim_wins() -> None:
    queues = do(Objects(), BOTH, "claim", 2, "b")
    assert do(queues, BOTH, "claim", 1, "a") == queues
    assert queues.homes[Table.QUEUE] == {NAME: Home(2, "b")}
    assert do(queues, BOTH, "release", 1, "a") == queues
    assert do(queues, BOTH, "release", 2, "b") == Objects()
    assert do(Objects(), BOTH, "claim", 1, "an earlier life") == Objects()
    with pytest.raises(ProtocolError):
        do(queues, BOTH, "rename", 1, "a")


def test_a_full_table_refuses_claims() -> None:
    homes = {f"q{number}": Home(1, "a") for number in range(MOST[Table.QUEUE])}
    full = Objects({**Objects().homes, Table.QUEUE: homes})
    assert do(full, BOTH, "claim", 1, "a") == full


def test_homes_survive_the_wire() -> None:
    state = dataclasses.replace(State(), objects=do(Objects(), BOTH, "claim", 1, "a"))
    assert wire.load(State, wire.decode(wire.encode(state))) == state


@pytest.mark.parametrize("name", ["", "a/b", "ä", "%zz", "%2f", "a" * 766])
def test_refuses_names(name: str) -> None:
    with pytest.raises(ProtocolError):
        check_name(Table.QUEUE, name)


def take(queues: Objects, view: View, heir: Home, dead: Home, *names: str) -> Objects:
    """Return the objects after `heir` has recreated the queues of these names."""
    return transmit(Take(heir, [dead], {Table.QUEUE: names})).apply(queues, view)


def test_an_heir_takes_the_queues_that_it_recreates() -> None:
    one, two = Home(1, "a"), Home(2, "b")
    queues = do(Objects(), BOTH, "claim", 2, "b")
    queues = do(queues, BOTH, "claim", 2, "b", "lost")
    for home, number in ((one, "8"), (two, "16")):
        queues = do(queues, BOTH, "claim", home.node, home.boot, number, Table.RANGE)
    assert take(queues, BOTH, one, two, NAME) == queues
    later = view_of(n1="a", n2="another life")
    assert queues.list_dead(later) == [two]
    # Until then no node can claim the dead node's names.
    assert do(queues, later, "claim", 1, "a") == queues
    assert queues.follow(two, later) == two
    assert take(queues, later, one, two, NAME) == queues
    queues = do(queues, later, "claim", 1, "a", two.boot, Table.TAKER)
    assert do(queues, later, "claim", 2, "another life", two.boot, Table.TAKER) == queues
    taken = take(queues, later, one, two, NAME)
    assert taken.homes[Table.TAKER] == {}
    assert taken.homes[Table.QUEUE] == {NAME: one}
    assert taken.list_dead(later) == []
    assert taken.follow(two, later) == one
    last = view_of(n2="another life", n3="c")
    again = do(taken, last, "claim", 3, "c", one.boot, Table.TAKER)
    again = take(again, last, Home(3, "c"), one)
    assert again.homes[Table.QUEUE] == {}
    assert again.follow(two, last) == Home(3, "c")
    assert again.follow(Home(4, "d"), last) is None
    state = dataclasses.replace(State(), objects=again)
    assert wire.load(State, wire.decode(wire.encode(state))) == state
