# SPDX-License-Identifier: GPL-2.0-or-later
"""The rows of both tables, each with its goal, and the benches that measure them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from bench.methods import METHODS, Method
from bench.rows import Row

MONITOR_PERCENT = 2.0
SWITCH_RATIO = 0.8
PAUSE_RATIO = 1.3
LOCALHOST_RATIO = 1.5


class Goal(NamedTuple):
    """A row of a table, and at most one limit for a figure of that row."""

    what: str
    baseline: str = ""
    """Needed only if the bench reports `what` beside several baselines."""
    most: float | None = None
    least: float | None = None
    of: Literal["ratio", "ours", "difference"] = "ratio"

    def matches(self, what: str, baseline: str) -> bool:
        """Return whether this is the goal of that row."""
        return what == self.what and self.baseline in {"", baseline}

    def is_missed(self, row: Row) -> bool:
        """Return whether the row's figure, before any rounding, is beyond the limit."""
        figures = {"ratio": row.ratio, "ours": row.ours, "difference": row.ours - row.theirs}
        if self.most is not None:
            return figures[self.of] > self.most
        return self.least is not None and figures[self.of] < self.least

    def render(self, unit: str) -> str:
        """Return the goal as the table shows it."""
        if self.most is None and self.least is None:
            return ""
        limit = f"≤ {self.most:g}" if self.least is None else f"≥ {self.least:g}"
        figure = "value" if self.of == "ours" else self.of
        return limit if self.of == "ratio" else f"{figure} {limit} {unit}".rstrip()


class Bench(NamedTuple):
    """A module of this package, its rows in a table, and its arguments for that table."""

    name: str
    goals: list[Goal]
    arguments: str = ""
    timeout_s: int = 600


class Table(NamedTuple):
    """A page of this directory."""

    name: str
    title: str
    command: str
    benches: list[Bench]
    methods: Mapping[str, Method] = METHODS


OPERATIONS = [
    Goal("one node: getpid", most=1.02),
    Goal("one node: fork, exit and wait in Python", most=1.02),
    Goal("two nodes: `onnode 2 true`", "`true`", most=5),
    Goal("two nodes: FIFO, write", most=4),
    Goal("two nodes: semop", most=4),
    Goal("two nodes: pipe to `onnode`, stream", least=0.6),
    Goal("two nodes: pipe from `onnode`, stream", least=0.6),
    Goal("two nodes: FIFO, stream", least=0.3),
    Goal("two nodes: Unix socket, stream", least=0.3),
]
_MAKE = "Lua on two nodes, `make -j2` under `bash-ll`"
_WATCHED = "CPU use of 3 idle nodes with `{}`"


_BENCHES = [
    Bench("start", [Goal("`ssi start 3`, until the login prompts", most=2.5)], "--nodes 3"),
    Bench(
        "testbed",
        [
            Goal("from `pytest` to the first command on 3 nodes", most=1.2),
            Goal("wait for 3 standalone nodes after a test of 5 s", most=0.5),
            Goal("wait for 3 standalone nodes after an empty test", most=0.5),
            Goal("mean of 8 short tests on 3 standalone nodes", most=0.5),
        ],
        "--starts 5 --builds 0",
    ),
    Bench(
        "replay",
        [
            Goal("3 standalone nodes, idle: virtual time", least=60),
            Goal("3 standalone nodes, busy: virtual time"),
            Goal("3 standalone nodes: start"),
            Goal("a single image of 3 nodes, idle: virtual time"),
            Goal("a single image of 3 nodes, busy: virtual time"),
            Goal("a single image of 3 nodes: start"),
        ],
    ),
    Bench(
        "recovery",
        [Goal("crash of a writing node, until the survivors' next write", most=1, of="ours")],
        "--cases writes",
    ),
    Bench(
        "idle",
        [
            Goal("CPU use of an idle node", most=0.3, of="ours"),
            Goal(_WATCHED.format("ssi top"), most=MONITOR_PERCENT, of="difference"),
            Goal(_WATCHED.format("ssi web"), most=MONITOR_PERCENT, of="difference"),
        ],
    ),
    Bench(
        "network",
        [Goal("switch, TCP stream", "kernel bridge, MTU 32000", least=SWITCH_RATIO)],
    ),
    Bench("operations", OPERATIONS, "--rounds 5"),
    Bench("ps", [Goal("`ps -ef` on three nodes", most=3)]),
    Bench(
        "move",
        [
            Goal("process of 200 KB: `migrate`", most=1.3),
            Goal(
                "process of 100 MB: `migrate -w`, transfer rate", "TCP copy into memory", least=0.8
            ),
        ],
    ),
    Bench(
        "family",
        [
            Goal("pause of 10 processes migrating to another node", most=1.5),
            Goal("pause of 10 processes migrating back home", most=1.5),
        ],
    ),
    Bench(
        "drain",
        [
            Goal(f"{name}: longest outage in three drains", most=1, of="difference")
            for name in ("PostgreSQL", "nginx")
        ],
    ),
    Bench(
        "connections",
        [Goal("migrating server: pause of a client of the cluster address", most=PAUSE_RATIO)],
    ),
    Bench("address", [Goal("requests at the cluster address", "IPVS alone", least=0.95)]),
    Bench(
        "localhost",
        [
            Goal("connect through localhost, to another node", most=LOCALHOST_RATIO),
            Goal("round trip through localhost, to another node", most=LOCALHOST_RATIO),
        ],
    ),
    Bench(
        "levelling",
        [Goal("simulation: 80 mixed jobs on 50 nodes, leveller", most=1.1)],
    ),
    Bench(
        "building",
        [
            Goal("Lua, `make -j1` on one node", most=1.3),
            Goal(_MAKE, "one node", least=1.6),
            Goal(_MAKE, "files divided manually", least=1),
            Goal(_MAKE, "distcc", least=1),
        ],
    ),
    Bench(
        "jobs",
        [
            Goal("zlib's `configure` under `bash-ll`", most=1.05),
            Goal("`xargs -P2 gzip`, jobs of 0.1 s, under `bash-ll`, two nodes", least=1.4),
            Goal("`xargs -P2 gzip`, jobs of 1 s, under `bash-ll`, two nodes", least=1.8),
            Goal("Python's `Pool(2)`, 9 s of work, under `bash-ll`, two nodes", least=1.75),
        ],
    ),
    Bench(
        "files",
        [
            Goal("`tar x` of 3000 small files", "GFS2 with `lock_nolock`", most=1.5),
            Goal("`cp -r` of these files", most=1.5),
            Goal("first `grep -r` from another node", most=4),
            Goal("`rm -rf` after both `grep -r`", most=1),
        ],
    ),
    Bench(
        "servers",
        [
            Goal("2 nodes: SQLite, a read from GFS2", most=2),
            Goal("SQLite, a write without sync", most=10),
            Goal("`clock_gettime`", most=3),
            Goal("`redis-benchmark`, a GET", most=4),
            Goal("`pgbench -S`, a transaction", most=2),
            Goal("`pgbench -N`, a transaction", most=2),
        ],
        "--nodes 2",
        timeout_s=1200,
    ),
    Bench(
        "calls",
        [
            Goal("32 nodes: `fcntl` lock and unlock by one node", most=1.2),
            Goal("8 nodes: `bind` and `listen` on port 0", "`bind` alone", most=20),
            Goal("32 nodes: `bind` and `listen` on port 0", "2 nodes", most=1.2),
        ],
    ),
]

_COUNTS = 16, 32, 64, 100
_MOST_BY_COUNT: dict[str, dict[int, float]] = {
    "start, per node": {32: 1.5, 100: 2},
    "start and all services, per node": {},
    "CPU use per idle node": {},
    "memory (PSS) per idle node": {},
    "`onnode N true`": dict.fromkeys(_COUNTS, 1),  # independent of the size
    "`ps -e`": {},
    "`clreg set size 1`": {},
    "`onall true`": {},
    "from a crash to the next write": {32: 4, 100: 30},
    "stop": {},
}


def _list_sizes() -> Iterator[Goal]:
    for what, limits in _MOST_BY_COUNT.items():
        for count in _COUNTS:
            yield Goal(f"{count} nodes: {what}", "4 nodes", most=limits.get(count))
    yield Goal("100 nodes: start", "32 nodes", most=3.3)
    yield Goal("100 nodes: from a crash to the next write", "32 nodes", most=4)
    yield Goal("32 nodes: 2000 system calls on each")


FIGURES = Table("figures", "Benchmark results", "make bench", _BENCHES)
_SIZE = Bench("size", [*_list_sizes()], timeout_s=2400)
SIZES = Table("sizes", "Benchmark results by cluster size", "make bench ONLY=size", [_SIZE])
