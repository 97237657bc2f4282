# SPDX-License-Identifier: GPL-2.0-or-later
"""Where System V IPC objects are, as all members know it."""

from __future__ import annotations

import dataclasses
import struct
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.cluster.state.objects import Claim, Home, Objects, Table, Take
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.ioproxy.frames import ObjectKind, RouteFlag
from ssi.node.ioproxy.opened import handle_of
from ssi.node.ioproxy.replicas import ObjectReplica, ObjectReplicas
from ssi.node.objects.ipc.device import Segment
from ssi.node.objects.ipc.homes import IpcHomes, key_name, range_of
from ssi.node.objects.ipc.requests import ANY, IpcKind, end_of
from ssi.node.objects.ipc.routes import IoProxyRoutes
from ssi.node.objects.ipc.tables import merge
from support.operations import transmit

ONE, TWO, AGAIN = Home(1, "a"), Home(2, "b"), Home(1, "c")
KEY = key_name(IpcKind.QUEUE, -1)


def view_of(*homes: Home) -> View:
    """Return a view in which these nodes live."""
    return View(nodes={home.node: Node(NodeState.UP, home.boot, 1.0) for home in homes})


def do(
    ipc: Objects,
    view: View,
    operation: str,
    home: Home,
    table: Table = Table.KEY,
    name: str = KEY,
    **fields: object,
) -> Objects:
    """Apply an operation after a round trip through a message."""
    sent = Take(home, **fields) if operation == "take" else Claim(table, name, home)
    changed = transmit(sent, do=operation).apply(ipc, view)
    return wire.load(Objects, wire.decode(wire.encode(changed)))


@pytest.fixture
def both() -> tuple[Objects, View]:
    """Two nodes with a range each, and a key on the first."""
    view = view_of(ONE, TWO)
    ipc = do(Objects(), view, "claim", ONE, Table.RANGE, "9")
    ipc = do(ipc, view, "claim", TWO, Table.RANGE, "20")
    return do(ipc, view, "claim", ONE), view


def find(ipc: Objects, identifier: int) -> Home | None:
    """Return where a queue is."""
    cluster: Any = SimpleNamespace(state=dataclasses.replace(State(), objects=ipc))
    return IpcHomes(cluster).home_of(IpcKind.QUEUE, identifier)


def test_an_identifier_determines_the_home(both: tuple[Objects, View]) -> None:
    ipc, _ = both
    assert range_of(3 << 24 | 9 << 14 | 77) == 9
    assert find(ipc, 3 << 24 | 9 << 14 | 77) == ONE
    assert find(ipc, 20 << 14) == TWO
    assert find(ipc, 21 << 14) is None


def test_one_of_two_has_a_key(both: tuple[Objects, View]) -> None:
    ipc, view = both
    assert do(ipc, view, "claim", TWO) == ipc
    assert do(ipc, view, "release", TWO) == ipc
    assert do(ipc, view, "release", ONE).homes[Table.KEY] == {}


def test_a_range_belongs_to_one_boot(both: tuple[Objects, View]) -> None:
    ipc, view = both
    assert do(ipc, view, "claim", TWO, Table.RANGE, "9") == ipc
    assert do(ipc, view_of(TWO, AGAIN), "claim", AGAIN, Table.RANGE, "9") == ipc


def test_objects_of_a_dead_node_are_taken_once(both: tuple[Objects, View]) -> None:
    ipc, view = both
    other = key_name(IpcKind.SEMAPHORES, 5)
    ipc = do(ipc, view, "claim", ONE, name=other)
    made = {Table.KEY: [KEY], Table.MOVED: ["1-147456"], Table.QUEUE: []}
    payload: Message = {"dead": [ONE], "made": made}
    assert do(ipc, view, "take", TWO, **payload) == ipc, "it lives"
    view = view_of(TWO, AGAIN)
    assert ipc.list_dead(view) == [ONE]
    assert do(ipc, view, "take", TWO, **payload) == ipc, "it has not begun"
    ipc = do(ipc, view, "claim", TWO, Table.TAKER, ONE.boot)
    assert do(ipc, view, "claim", AGAIN, Table.TAKER, ONE.boot) == ipc, "another has"
    assert do(ipc, view, "take", AGAIN, **payload) == ipc
    alone = do(ipc, view_of(AGAIN), "claim", AGAIN, Table.TAKER, ONE.boot)
    assert alone.homes[Table.TAKER] == {ONE.boot: AGAIN}
    taken = do(ipc, view, "take", TWO, **payload)
    assert taken.homes[Table.KEY] == {KEY: TWO}
    assert find(taken, 147456) == TWO
    assert find(taken, 147457) is None
    assert taken.list_dead(view) == []
    assert taken.homes[Table.TAKER] == {}
    assert do(taken, view, "take", AGAIN, **payload) == taken
    assert do(taken, view, "release", TWO, Table.MOVED, "1-147456").homes[Table.MOVED] == {}


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "3-00000001"},
        {"name": "1-1"},
        {"table": "range", "name": "0"},
        {"table": "range", "name": "1024"},
        {"table": "moved", "name": "1-x"},
        {"table": "x"},
        {"do": "else"},
    ],
    ids=str,
)
def test_invalid_operations_are_refused(both: tuple[Objects, View], fields: Message) -> None:
    ipc, view = both
    with pytest.raises(ProtocolError):
        transmit(Claim(Table.KEY, KEY, ONE), **fields).apply(ipc, view)


OBJECT = end_of(IpcKind.QUEUE, 7)


def put(directory: Path, version: int, owner: int = 1, number: int = OBJECT) -> None:
    """Keep an object as the I/O proxy does."""
    data = struct.pack("=IQQII", owner, version, number, 1, 4) + b"nameand more"
    (directory / f"5-{number:016x}").write_bytes(data)


def test_objects_of_others_are_read(tmp_path: Path) -> None:
    replicas = ObjectReplicas(ObjectKind.IPC, tmp_path)
    put(tmp_path, 3)
    put(tmp_path, 1, owner=2, number=OBJECT + 1)
    (tmp_path / f"5-{OBJECT:016x}.partial").write_bytes(b"")
    (tmp_path / f"4-{OBJECT:016x}").write_bytes(b"another kind")
    [found] = replicas.list_of(1)
    assert (found.version, found.object, found.name) == (3, OBJECT, b"name")
    assert found.is_whole
    assert ObjectReplica.load(found.owner, found.data) == found
    replicas.forget(OBJECT)
    assert replicas.list_of(1) == []
    assert len(replicas.list_of(2)) == 1
    assert not replicas.take_copied(OBJECT)
    (tmp_path / f"5-{OBJECT:016x}.copied").touch()
    assert [replicas.take_copied(OBJECT) for _ in range(2)] == [True, False]


def test_invalid_snapshots_are_refused(tmp_path: Path) -> None:
    with pytest.raises(ProtocolError):
        ObjectReplica.load(1, b"")
    (tmp_path / f"5-{OBJECT:016x}").write_bytes(b"x")
    assert ObjectReplicas(ObjectKind.IPC, tmp_path).list_of(1) == []


class FakeIoProxy:
    """Records the routes of handles."""

    def __init__(self) -> None:
        self.routes: dict[int, int] = {}

    def route(self, handle: int, owner: int, end: int, flags: int) -> None:
        assert (end, flags) == (0, RouteFlag.MOVES)
        self.routes[handle] = owner

    def remove_route(self, handle: int) -> None:
        del self.routes[handle]


def test_the_ioproxy_knows_where_objects_are(both: tuple[Objects, View]) -> None:
    ipc, _ = both
    io_proxy = FakeIoProxy()
    routes = IoProxyRoutes(io_proxy)  # type: ignore[arg-type]
    routes.update(ipc)
    nine, twenty = (handle_of(ObjectKind.IPC, end_of(ANY, number)) for number in (9, 20))
    assert io_proxy.routes == {nine: ONE.owner, twenty: TWO.owner}
    moved = {f"1-{9 << 14}": TWO}
    routes.update(Objects({**ipc.homes, Table.RANGE: {"20": TWO}, Table.MOVED: moved}))
    queue = handle_of(ObjectKind.IPC, end_of(IpcKind.QUEUE, 9 << 14))
    assert io_proxy.routes == {queue: TWO.owner, twenty: TWO.owner}


HEAD = (
    "       key      shmid perms                  size  cpid  lpid nattch   uid   gid  cuid  cgid"
)
ROW = "{:10} {:10} {:5} {:21} {:5} {:5} {:6} {:5} {:5} {:5} {:5} {:10} {:10} {:10} {:21} {:21}"


def test_a_segment_of_several_nodes_is_one_row() -> None:
    one = ROW.format(5, 77, 600, 4096, 9, 9, 2, 0, 0, 0, 0, 10, 11, 5, 4096, 0)
    two = ROW.format(5, 77, 600, 4096, 0, 33, 1, 0, 0, 0, 0, 12, 0, 7, 4096, 0)
    other = ROW.format(0, 78, 600, 4096, 33, 33, 1, 0, 0, 0, 0, 1, 1, 1, 0, 0)
    merged = merge("sysvipc/shm", [f"{HEAD}\n{two}\n{other}\n", f"{HEAD}\n{one}\n"])
    both = ROW.format(5, 77, 600, 4096, 9, 33, 3, 0, 0, 0, 0, 12, 11, 5, 4096, 0)
    assert merged == f"{HEAD}\n{both}\n{other}\n"
    assert merge("sysvipc/msg", [f"{HEAD}\n{two}\n", f"{HEAD}\n{one}\n"]).count("\n") == 3


def test_segments_travel() -> None:
    one = Segment(77, -5, 0o1600, 1, 2, 3, 4, 1, 9, 33, 4096, 2, 123456, 5, 6, 7)
    sent = dataclasses.asdict(one)
    assert wire.load(Segment, sent) == one
    assert one.is_removed
    assert one.used_at == 6
    for wrong in ({"id": -1}, {"size": "4096"}, {"nattch": -1}):
        with pytest.raises(ProtocolError):
            wire.load(Segment, sent | wrong)
