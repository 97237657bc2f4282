# SPDX-License-Identifier: GPL-2.0-or-later
"""Where the pipes of FIFOs are: the replicated state, and a node's record of its own pipes."""

from __future__ import annotations

import asyncio
import dataclasses
from pathlib import Path

import pytest

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.objects import MOST, Claim, Home, Objects, Table
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.objects.fifo import homes
from ssi.node.objects.fifo.homes import FifoHomes
from ssi.node.userland.rootfiles import SIZE, pack_name, read_name
from support.operations import apply_all, transmit

NAME = "4-00000000-00000007-00000000-0001a2b3"
OTHER = "4-00000000-00000008-00000000-0001a2b3"


def view_of(**boots: str) -> View:
    """Return a view in which these nodes are up: n1="boot" and so on."""
    nodes = {int(key[1:]): Node(NodeState.UP, boot, 0.0) for key, boot in boots.items()}
    return dataclasses.replace(View(), nodes=nodes)


def do(
    fifos: Objects,
    view: View,
    operation: str,
    node: int,
    boot: str,
    name: str = NAME,
    table: Table = Table.FIFO,
) -> Objects:
    """Return the objects after one operation."""
    return transmit(Claim(table, name, Home(node, boot)), do=operation).apply(fifos, view)


BOTH = view_of(n1="a", n2="b")


def test_the_first_claim_wins() -> None:
    fifos = do(Objects(), BOTH, "claim", 2, "b")
    assert do(fifos, BOTH, "claim", 1, "a") == fifos
    assert fifos.homes[Table.FIFO] == {NAME: Home(2, "b")}


def test_a_dead_home_is_followed_by_one_that_gathers() -> None:
    fifos = do(Objects(), BOTH, "claim", 2, "b")
    for later in (view_of(n1="a"), view_of(n1="a", n2="another life")):
        taken = do(fifos, later, "claim", 1, "a")
        assert taken.homes[Table.FIFO] == taken.homes[Table.GATHERING] == {NAME: Home(1, "a")}
        settled = do(taken, later, "release", 1, "a", table=Table.GATHERING)
        assert settled.homes[Table.FIFO] == {NAME: Home(1, "a")}
        assert settled.homes[Table.GATHERING] == {}
        assert do(taken, later, "release", 2, "b", table=Table.GATHERING) == taken


def test_only_the_home_releases_a_name() -> None:
    fifos = do(Objects(), BOTH, "claim", 2, "b")
    assert do(fifos, BOTH, "release", 1, "a") == fifos
    assert do(fifos, BOTH, "release", 2, "an earlier life") == fifos
    assert do(fifos, BOTH, "release", 2, "b") == Objects()


def test_a_dead_node_claims_nothing() -> None:
    assert do(Objects(), BOTH, "claim", 3, "c") == Objects()
    assert do(Objects(), BOTH, "claim", 1, "an earlier life") == Objects()


def test_a_full_table_refuses_claims() -> None:
    homes = {f"4-{number:08x}": Home(1, "a") for number in range(MOST[Table.FIFO])}
    full = Objects({**Objects().homes, Table.FIFO: homes})
    assert do(full, BOTH, "claim", 1, "a") == full


def test_homes_survive_the_wire() -> None:
    fifos = do(Objects(), BOTH, "claim", 2, "b")
    state = dataclasses.replace(State(), objects=do(fifos, view_of(n1="a"), "claim", 1, "a"))
    assert wire.load(State, wire.decode(wire.encode(state))) == state


@pytest.mark.parametrize("name", ["", "4", "4-1", "../x", "4-0000000g", "4-00000000" * 9])
def test_refuses_names(name: str) -> None:
    with pytest.raises(ProtocolError):
        do(Objects(), BOTH, "claim", 1, "a", name)
    with pytest.raises(ProtocolError):
        pack_name(name)


def test_names_are_file_handles() -> None:
    assert read_name(pack_name(NAME)) == NAME
    assert len(pack_name(NAME)) == SIZE
    with pytest.raises(ProtocolError):
        read_name(b"x" * (SIZE - 1))
    with pytest.raises(ProtocolError):
        read_name(bytes(SIZE))


class OneCluster:
    """The cluster's state, and the proposed operations."""

    node, boot = 1, "a"

    def __init__(self) -> None:
        self.state = dataclasses.replace(State(), view=BOTH)
        self.changes = Changes()
        self.proposed: list[str] = []

    def propose(self, operation) -> int:
        """Apply the operation at once."""
        self.proposed.append(operation.KIND)
        self.state = apply_all(operation, state=self.state)
        self.changes.notify()
        return 0


def test_opens_are_counted_once_and_known_to_the_next_daemon(tmp_path: Path) -> None:
    async def run() -> None:
        cluster = OneCluster()
        path = tmp_path / "fifos.json"
        first = FifoHomes(cluster, path)  # type: ignore[arg-type]
        assert await first.claim(NAME) == first.own
        for number in (10, 11, 11):
            first.enter(NAME, number)
        second = FifoHomes(cluster, path)  # type: ignore[arg-type]
        second.enter(NAME, 11)
        assert not second.give_up(NAME)
        second.leave(NAME, 12, 1)
        assert not second.give_up(NAME)
        second.leave(NAME, 13, 1)
        assert second.give_up(NAME)
        assert not second.stays_here(NAME)
        await cluster.changes.wait_for(lambda: not second.is_here(NAME))
        assert cluster.proposed == ["claim", "release"]

    asyncio.run(run())


def test_a_pipe_that_others_use_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(homes, "LINGER_S", 0)

    async def run() -> None:
        cluster = OneCluster()
        ours = FifoHomes(cluster, tmp_path / "fifos.json")  # type: ignore[arg-type]
        await ours.claim(NAME)
        await ours.claim(OTHER)
        ours.is_used = lambda name: name == NAME
        ours.release_all_later()
        await cluster.changes.wait_for(lambda: OTHER not in cluster.state.objects.homes[Table.FIFO])
        assert NAME in cluster.state.objects.homes[Table.FIFO]

    asyncio.run(run())
