# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide /proc: the wire to the kernel, places, rows, sums, and a node's reports."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import re
import signal
import stat
import struct
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from ssi.common import uapi
from ssi.common.errors import ProtocolError
from ssi.common.wire import decode, encode, load
from ssi.node.base import fuse
from ssi.node.cluster.ics.server import Call
from ssi.node.services.procfs import own, table
from ssi.node.services.procfs.files import read_file
from ssi.node.services.procfs.inodes import (
    NAMES,
    NAMESPACES,
    SYSTEM,
    TABLE,
    ProcPath,
    local_node,
    place_of,
    system_node,
    system_of,
)
from ssi.node.services.procfs.movers import Movers
from ssi.node.services.procfs.own import OwnProcesses
from ssi.node.services.procfs.rows import (
    LastRows,
    ListRows,
    Memory,
    ProcRow,
    Rows,
    mask_stat,
    set_origin,
    set_parent,
    split_stat,
)
from ssi.node.services.procfs.stock import StockTree
from ssi.node.services.procfs.system import (
    CHECKS,
    merge_cpuinfo,
    merge_loadavg,
    merge_meminfo,
    shorten_cpuinfo,
)
from ssi.node.services.procfs.tree import Parts, ProcTree
from support.children import running
from support.procfs import make_locator

STAT = (
    "98310 (a ) (b) S 98309 98310 98310 1025 98310 4194560 183 0 30 0 7 5 0 0 20 0 1 0 269 "
    f"5316608 711 {' '.join(map(str, range(25, 53)))}\n"
)
STATUS = """\
Name:\ta ) (b
Uid:\t1001\t1001\t1001\t1001
Gid:\t1001\t1001\t1001\t1001
VmSize:\t    5192 kB
VmRSS:\t    2844 kB
RssFile:\t    2600 kB
RssShmem:\t      12 kB
VmData:\t     256 kB
VmStk:\t     132 kB
VmExe:\t      64 kB
"""
ROW = ProcRow(98310, STAT, STATUS, Memory(b"a\0b\0", b"X=\xff\0", 1001, 1001))


# -- the wire ------------------------------------------------------------------------------------


def pack_request(op: int, body: bytes, *, unique: int = 7, node: int = 1) -> bytes:
    return struct.pack("=IIQQIIIHH", 40 + len(body), op, unique, node, 1001, 1001, 99, 0, 0) + body


def test_a_request_is_parsed() -> None:
    request = fuse.parse_request(pack_request(fuse.Op.LOOKUP, b"98310\0", node=5))
    assert (request.op, request.node, request.uid, request.pid) == (fuse.Op.LOOKUP, 5, 1001, 99)
    assert request.name == "98310"
    body = struct.pack("=QQII", 1, 2, 3, 0) + bytes(16)
    assert fuse.parse_request(pack_request(fuse.Op.READ, body)).reading == (1, 2, 3)


@pytest.mark.parametrize("data", [b"", bytes(39), pack_request(1, b"x\0")[:-1], bytes(64)])
def test_what_is_no_request_is_refused(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        fuse.parse_request(data)


def test_sizes_are_the_kernels() -> None:
    attributes = fuse.Attributes(
        9, DIRECTORY_MODE, 10, 1, 2, 3_000_000_004, uapi.FUSE_ATTR_ELSEWHERE
    )
    assert len(attributes.pack()) == 88
    assert len(fuse.FuseEntry(attributes).pack()) == 128 == len(fuse.NO_ENTRY)
    assert len(fuse.pack_attributes(attributes, 1.5)) == 104
    assert fuse.pack_attributes(attributes, 1.5)[:12] == struct.pack("=QI", 1, 500_000_000)
    assert len(fuse.pack_init(struct.pack("=IIIII", 7, 45, 0, 1 << 30, 128) + bytes(44))) == 64
    assert len(fuse.pack_dirent("12345678", 1, stat.S_IFDIR)) == 32
    assert len(fuse.pack_dirent("123456789", 1, stat.S_IFDIR)) == 40
    assert fuse.pack_dirent("1", 1, stat.S_IFDIR)[20] == 4  # DT_DIR
    assert fuse.pack_reply(7, b"abc", 2) == struct.pack("=IiQ", 19, -2, 7) + b"abc"


DIRECTORY_MODE = stat.S_IFDIR | 0o555


def test_only_what_the_kernel_offers_is_taken() -> None:
    offered = fuse.INIT_EXT | fuse.DO_READDIRPLUS
    answer = fuse.pack_init(struct.pack("=IIIII", 7, 45, 0, offered, 0) + bytes(44))
    assert struct.unpack_from("=I", answer, 12)[0] == offered
    with pytest.raises(ProtocolError):
        fuse.pack_init(struct.pack("=IIIII", 6, 0, 0, 0, 0))


# -- places --------------------------------------------------------------------------------------


def test_a_place_is_its_number() -> None:
    places = [
        *(ProcPath(4194303, name) for name in ["", *NAMES]),
        *(ProcPath(32768, "fd", number) for number in (0, 1 << 20)),
        *(ProcPath(32768, "ns", number) for number in range(len(NAMESPACES))),
        *(ProcPath(32768, "task", 4194303, name) for name in ["", *NAMES]),
    ]
    numbers = [place.node for place in places]
    assert [place_of(number) for number in numbers] == places
    others = [fuse.ROOT, *map(system_node, SYSTEM), *map(local_node, ("1", "self", "99999"))]
    assert len({*numbers, *others}) == len(numbers) + len(others)
    assert all(place_of(number) is None for number in others)
    assert [system_of(number) for number in others[:2]] == [None, SYSTEM[0]]


@pytest.mark.parametrize(
    ("directory", "name"),
    [
        (ProcPath(40000), "nothing"),
        (ProcPath(40000, "fd"), "-1"),
        (ProcPath(40000, "fd"), "01"),
        (ProcPath(40000, "fd"), "²"),
        (ProcPath(40000, "ns"), "0"),
        (ProcPath(40000, "stat"), "stat"),
        (ProcPath(40000, "fd", 3), "stat"),
        (ProcPath(40000, "task", 5, "stat"), "stat"),
        (ProcPath(40000, "task"), ".."),
    ],
)
def test_what_is_nowhere(directory: ProcPath, name: str) -> None:
    with pytest.raises(FileNotFoundError) as raised:
        directory.child(name)
    assert raised.value.errno == 2


def test_paths() -> None:
    task = ProcPath(40000).child("task").child("40001")
    assert task.child("status").path == "task/40001/status"
    assert ProcPath(40000).child("ns").child("mnt").path == "ns/mnt"
    assert ProcPath(40000).child("fd").child("3").path == "fd/3"


# -- rows ----------------------------------------------------------------------------------------


def test_a_row_goes_over_the_wire() -> None:
    assert load(ProcRow, decode(encode(ROW))) == ROW
    odd = ProcRow(98310, STAT.replace("a )", "\xff\n"), STATUS, Memory())
    assert load(ProcRow, decode(encode(odd))) == odd


@pytest.mark.parametrize(
    "wrong",
    [
        {"pid": 0},
        {"pid": "1"},
        {"stat": ""},
        {"stat": "1 (x) S 1"},
        {"stat": STAT + "\u0100"},
        {"status": None},
        {"memory": {"cmdline": "?"}},
        {"memory": {"uid": -1}},
        {"memory": {"gid": 2**32}},
    ],
)
def test_what_is_no_row_is_refused(wrong: Mapping[str, object]) -> None:
    with pytest.raises(ProtocolError):
        load(ProcRow, {**decode(encode(ROW)), **wrong})


def test_files_are_made_of_a_row() -> None:
    assert ROW.render("comm", 3) == b"a ) (b\n"
    assert ROW.render("where", 3) == b"3\n"
    assert ROW.render("statm", 3) == b"1298 711 653 16 0 97 0\n"
    assert ROW.render("environ", 3) == b"X=\xff\0"
    assert {name: type(ROW.render(name, 3)) for name in TABLE} == dict.fromkeys(TABLE, bytes)


def test_only_the_parent_and_the_start_are_replaced() -> None:
    before, after = (split_stat(text)[1] for text in (STAT, set_origin(STAT, 1, 369)))
    assert after == [before[0], "1", *before[2:19], "369", *before[20:]]
    assert set_parent("Name:\tPPid:\t7\nPPid:\t8\n", 1) == "Name:\tPPid:\t7\nPPid:\t1\n"


def test_addresses_are_nobodys_business() -> None:
    fields = split_stat(mask_stat(STAT))[1]
    assert [fields[number - 3] for number in (26, 28, 30, 45, 51)] == ["0"] * 5
    assert fields[:4] == ["S", "98309", "98310", "98310"]
    assert fields[4] == "1025"
    assert split_stat(mask_stat(STAT, 34816))[1][4] == "34816"


def test_statm_is_as_the_kernel_has_it() -> None:
    row = ProcRow(1, STAT, Path("/proc/self/status").read_text(), Memory())
    real = [int(word) for word in Path("/proc/self/statm").read_text().split()]
    made = [int(word) for word in row.render("statm", 1).split()]
    assert all(abs(a - b) < 300 for a, b in zip(made, real, strict=True)), (made, real)


# -- sums ----------------------------------------------------------------------------------------


def test_loads_are_added() -> None:
    texts = ["0.50 0.25 0.10 1/50 99\n", "1.00 1.00 1.00 2/60 40000\n"]
    assert merge_loadavg(texts, texts[1]) == "1.50 1.25 1.10 3/110 40000\n"


def test_what_cpus_are_is_numbered_alike() -> None:
    text = "processor\t: 0\nmodel name\t: UML\n\n"
    large = "".join(f"processor\t: {n}\nflags\t: {'x' * 9000}\n\n" for n in range(2))
    merged = merge_cpuinfo(
        {1: text, 2: shorten_cpuinfo(large), 4: text}, {1: [0], 2: [2, 3], 4: [1]}
    )
    assert re.findall(r"^processor\t: (\d)$", merged, re.MULTILINE) == ["0", "1", "2", "3"]
    assert merged.count("model name\t: UML") == 2
    assert len(merged) < len(large)
    assert merge_cpuinfo({1: shorten_cpuinfo(text)}, {1: [0]}) == text


def test_memory_is_added() -> None:
    text = "MemTotal:         100 kB\nHugePages_Total:       1\nHugepagesize:       2048 kB\n"
    other = "MemTotal:          50 kB\nSomething:  3 kB\n"
    assert merge_meminfo([text, other], text).splitlines() == [
        "MemTotal:            150 kB",
        "HugePages_Total:        1",
        "Hugepagesize:       2048 kB",
    ]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("loadavg", "much"),
        ("stat", "cpu  x"),
        ("meminfo", "MemTotal: some kB"),
        ("cpuinfo", "none"),
    ],
)
def test_nonsense_is_not_added(name: str, text: str) -> None:
    with pytest.raises(ProtocolError):
        CHECKS[name](text)


# -- a node's reports ----------------------------------------------------------------------------


class Told(Call):
    """Parts of an answer."""

    def __init__(self) -> None:
        super().__init__(1, Mock(), 2, {})
        self.rows: list[ProcRow] = []

    async def send(self, body: object) -> None:
        """Take a part."""
        assert isinstance(body, Rows)
        self.rows += body.rows


def own_with(*, hidden: set[int], terminals: dict[int, int]) -> OwnProcesses:
    locator = make_locator(hidden=hidden, terminals=terminals)
    return OwnProcesses(locator, Movers(locator))


async def ask(
    asked: OwnProcesses, life: str = "", since: int = 0
) -> tuple[dict[int, ProcRow], LastRows]:
    told = Told()
    answer = await asked.answer(ListRows(life, since), told)
    rows = [*told.rows, *answer.rows]
    return {row.pid: row for row in rows}, answer


def test_a_scan_between_the_parts_hides_no_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own, "RANGE", 2)
    monkeypatch.setattr(own, "FRESH_S", 0.0)
    monkeypatch.setattr(own, "PART", 0)

    async def scan(child: subprocess.Popen[bytes]) -> None:
        monkeypatch.setattr(own, "list_pids", lambda: [os.getpid(), child.pid])
        asked = own_with(hidden=set(), terminals={})

        async def send(_: Rows) -> None:
            child.kill()
            child.wait()
            await asked.scan()

        first = await asked.answer(ListRows("", 0), Mock(send=send))
        _, second = await ask(asked, first.life, first.number)
        assert child.pid in second.gone
        asked._rest()

    with running(["sleep", "100"]) as child:
        asyncio.run(scan(child))


@pytest.mark.parametrize("kind", [ProcTree, StockTree])
@pytest.mark.parametrize("name", ["²", "01", "0" + "9" * 30])
def test_other_digits_name_no_process(kind: type[ProcTree], name: str) -> None:
    tree = kind(Mock(), Mock())
    with pytest.raises(FileNotFoundError):
        asyncio.run(
            tree.answer(fuse.FuseRequest(1, fuse.Op.LOOKUP, fuse.ROOT, 0, 0, name.encode()))
        )


@pytest.mark.parametrize("op", [fuse.Op.LOOKUP, fuse.Op.GETATTR])
def test_a_silent_node_leaves_a_slow_reader_most_of_its_time(monkeypatch, op) -> None:
    """The reader is like `ps` on a busy node, and looks at a process three times a second."""
    clock = SimpleNamespace(now_s=100.0, waited_s=0.0, rows=[ROW])
    monkeypatch.setattr(table, "time", SimpleNamespace(monotonic=lambda: clock.now_s))

    async def collect(node, *_):
        if node == 2:
            return [], LastRows(clock.rows, [], "life", 1, whole=True, gone=[])
        clock.now_s += table.SILENT_S
        clock.waited_s += table.SILENT_S
        raise TimeoutError

    async def read() -> None:
        cluster = Mock(node=1, state=Mock(view=Mock(alive=frozenset({1, 2, 3}))))
        locator = make_locator(hidden={ROW.pid})
        parts = Parts(cluster, Mock(collect=collect), locator, Movers(locator), Mock(), Mock())
        tree = ProcTree(parts, Mock(notify=AsyncMock()))

        async def look(op, thread):
            clock.now_s += 1 / 3
            node = fuse.ROOT if op == fuse.Op.LOOKUP else ProcPath(ROW.pid).node
            await tree.answer(fuse.FuseRequest(1, op, node, 0, thread, b"%d" % ROW.pid))

        await look(fuse.Op.LOOKUP, 7)
        for _ in range(180):
            await look(op, 7)
        assert clock.waited_s < 60
        clock.rows = []
        with pytest.raises((ProcessLookupError, FileNotFoundError)):
            await look(op, 8)

    asyncio.run(read())


class SlowCluster:
    """Node 1's /proc on a simulated clock. Node 2 has 50 processes, and answers after `wait_s`."""

    def __init__(self, monkeypatch, wait_s):
        self.now_s, self.wait_s, self.rounds = 100.0, wait_s, 0
        self.pids = range(ROW.pid, ROW.pid + 50)
        monkeypatch.setattr(table, "time", SimpleNamespace(monotonic=lambda: self.now_s))
        cluster = Mock(node=1, state=Mock(view=Mock(alive=frozenset({1, 2}))))
        locator = make_locator(hidden=set(self.pids))
        ics = Mock(collect=self._collect)
        parts = Parts(cluster, ics, locator, Movers(locator), Mock(), Mock())
        self._tree = ProcTree(parts, Mock(notify=AsyncMock()))

    async def _collect(self, *_):
        self.now_s += self.wait_s
        self.rounds += 1
        rows = [dataclasses.replace(ROW, pid=pid) for pid in self.pids]
        return [], LastRows(rows, [], "life", 1, whole=True, gone=[])

    def look_at(self, pids, pause_s):
        async def look():
            for pid in pids:
                self.now_s += pause_s
                lookup = fuse.FuseRequest(1, fuse.Op.LOOKUP, fuse.ROOT, 0, 7, b"%d" % pid)
                await self._tree.answer(lookup)

        asyncio.run(look())


@pytest.mark.parametrize(("wait_s", "pause_s"), [(1, 1), (8, 5)])
def test_ps_does_not_ask_an_overloaded_cluster_again_and_again(monkeypatch, wait_s, pause_s):
    cluster = SlowCluster(monkeypatch, wait_s)
    cluster.look_at(cluster.pids, pause_s)
    assert cluster.rounds == 2


@pytest.mark.parametrize("count", [1, 3])
def test_a_program_that_polls_an_overloaded_cluster_sees_an_exit(monkeypatch, count):
    cluster = SlowCluster(monkeypatch, 8)
    polled = list(cluster.pids[:count])
    cluster.look_at(polled * 2, 1)
    cluster.pids = []
    with pytest.raises(FileNotFoundError):
        cluster.look_at(polled * (18 // count), 1)


def test_a_loop_with_pauses_gets_new_rows_from_a_fast_cluster(monkeypatch):
    cluster = SlowCluster(monkeypatch, 0.01)
    cluster.look_at(cluster.pids, 1)
    assert cluster.rounds == len(cluster.pids)


def test_changes_are_told(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own, "RANGE", 2)
    monkeypatch.setattr(own, "FRESH_S", 0.0)

    async def scan(child: subprocess.Popen[bytes]) -> None:
        asked = own_with(hidden=set(), terminals={})
        rows, first = await ask(asked)
        assert first.whole
        assert rows[child.pid].memory.uid == os.getuid()
        assert {os.getpid(), child.pid} <= rows.keys()
        rows, second = await ask(asked, first.life, first.number)
        assert not second.whole
        assert child.pid not in second.gone
        child.kill()
        child.wait()
        rows, third = await ask(asked, first.life, second.number)
        assert child.pid in third.gone
        assert child.pid not in rows
        rows, again = await ask(asked, "another daemon's", 1)
        assert again.whole
        assert os.getpid() in rows
        asked._rest()

    with running(["sleep", "100"], env={"A": "b"}) as child:
        asyncio.run(scan(child))


def test_a_command_line_is_read_later_if_some_memory_was_held(monkeypatch):
    monkeypatch.setattr(own, "RANGE", 2)
    monkeypatch.setattr(own, "FRESH_S", 0.0)
    released, read = threading.Event(), own.read_memories
    monkeypatch.setattr(own, "read_memories", lambda *args: released.wait(30) and read(*args))

    async def scan(pid):
        asked = own_with(hidden=set(), terminals={})
        monkeypatch.setattr(own, "SLOW_S", 0.01)
        rows, _ = await ask(asked)
        assert rows[pid].memory.cmdline == b""
        released.set()
        await asked._reading
        monkeypatch.setattr(own, "SLOW_S", 30)
        rows, _ = await ask(asked)
        asked._rest()
        assert rows[pid].memory.cmdline == b"sleep\x00100\x00"

    with running(["sleep", "100"]) as child:
        os.kill(child.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED)
        asyncio.run(scan(child.pid))


def test_no_file_is_open_when_nobody_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own, "RANGE", 2)
    monkeypatch.setattr(own, "QUIET_S", 0.01)

    def is_open() -> bool:
        fds = Path("/proc/self/fd").iterdir()
        return any(os.path.realpath(fd).endswith(f"/{os.getpid()}/stat") for fd in fds)

    async def scan() -> None:
        asked = own_with(hidden=set(), terminals={})
        _, first = await ask(asked)
        assert is_open()
        async with asyncio.timeout(10):
            while is_open():  # noqa: ASYNC110 nothing tells of it
                await asyncio.sleep(0.01)
        rows, _ = await ask(asked, first.life, 0)
        assert os.getpid() in rows
        asked._rest()

    asyncio.run(scan())


def test_placeholders_are_not_told(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own, "RANGE", 2)

    async def scan() -> None:
        asked = own_with(hidden={os.getpid()}, terminals={os.getppid(): 34816})
        rows, _ = await ask(asked)
        asked._rest()
        assert os.getpid() not in rows
        assert split_stat(rows[os.getppid()].stat)[1][4] == "34816"

    asyncio.run(scan())


def test_files_links_and_directories_are_read() -> None:
    pid = os.getpid()
    assert str(pid).encode() in read_file(ProcPath(pid, "task")).split(b"\n")
    for place in (
        ProcPath(pid, "maps"),
        ProcPath(pid, "exe"),
        ProcPath(pid, "fd"),
        ProcPath(pid, "fd", 0),
    ):
        assert read_file(place)
