# SPDX-License-Identifier: GPL-2.0-or-later
"""loadavg, stat, meminfo and cpuinfo of the whole cluster."""

from __future__ import annotations

import asyncio
import itertools
import logging
import re
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import ProtocolError, SsiError
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.objects.ipc.tables import TABLES, read_table
from ssi.node.services.procfs.inodes import SYSTEM
from ssi.node.services.procfs.table import ForeignRows

logger = logging.getLogger(__name__)

FRESH_S = 0.2
SILENT_S = 2.0

ONE_VALUE = {"Hugepagesize"}
"""The fields of meminfo that are not summed over the nodes."""

LONG = 16384
"""Characters: a machine may have hundreds of CPUs, which are much alike."""

SUMMED = ("ctxt", "processes", "procs_running", "procs_blocked")


def _numbers(words: Sequence[str], what: str) -> list[int]:
    if not all(word.isascii() and word.isdigit() and len(word) < 22 for word in words):
        raise ProtocolError(f"no numbers in {what}: {' '.join(words):.60}")
    return [int(word) for word in words]


def merge_loadavg(texts: Sequence[str], own: str) -> str:
    """Return the sum of all loads; the last PID is that of `own`."""
    loads = [0.0, 0.0, 0.0]
    counts = [0, 0]
    for text in texts:
        found = re.fullmatch(r"([\d.]+) ([\d.]+) ([\d.]+) (\d+)/(\d+) (\d+)\n", text, re.ASCII)
        if not found:
            raise ProtocolError(f"no loadavg: {text:.60}")
        loads = [load + float(found[i + 1]) for i, load in enumerate(loads)]
        counts = [count + int(found[i + 4]) for i, count in enumerate(counts)]
    last = own.rsplit(maxsplit=1)[-1]
    return f"{' '.join(f'{load:.2f}' for load in loads)} {counts[0]}/{counts[1]} {last}\n"


def merge_stat(texts: Sequence[str], own: str) -> str:
    """Return all CPUs, numbered on from text to text, and sums; the rest is that of `own`."""
    total: list[int] = []
    cpus: list[str] = []
    sums = dict.fromkeys(SUMMED, 0)
    for text in texts:
        for line in text.splitlines():
            name, *words = line.split() or [""]
            if name == "cpu":
                values = _numbers(words, "stat")
                total = [sum(pair) for pair in itertools.zip_longest(total, values, fillvalue=0)]
            elif name.startswith("cpu"):
                _numbers(words, "stat")
                cpus.append(f"cpu{len(cpus)} {' '.join(words)}")
            elif name in sums:
                sums[name] += _numbers(words[:1], "stat")[0]
    rest = []
    for line in own.splitlines():
        name = line.partition(" ")[0]
        if not name.startswith("cpu"):
            rest.append(f"{name} {sums[name]}" if name in sums else line)
    return "\n".join([f"cpu  {' '.join(map(str, total))}", *cpus, *rest, ""])


def _parse_meminfo(text: str) -> Mapping[str, tuple[int, str]]:
    """Return number and unit by name."""
    found = {}
    for line in text.splitlines():
        name, _, value = line.partition(":")
        number, _, unit = value.strip().partition(" ")
        found[name] = _numbers([number], "meminfo")[0], unit
    return found


def merge_meminfo(texts: Sequence[str], own: str) -> str:
    """Return the sum of each field that `own` has."""
    parsed = [_parse_meminfo(text) for text in texts]
    lines = []
    for name, (number, unit) in _parse_meminfo(own).items():
        amount = sum(each[name][0] for each in parsed if name in each)
        if name in ONE_VALUE:
            amount = number
        lines.append(f"{f'{name}:':<15}{amount:>9} {unit}".rstrip() + "\n")
    return "".join(lines)


def shorten_cpuinfo(text: str) -> str:
    """Return cpuinfo for other nodes; if long, cut each CPU but the first to one line."""
    first, *others = text.strip("\n").split("\n\n")
    if len(text) > LONG:
        others = [block.partition("\n")[0] for block in others]
    return "\n\n".join([first, *others])


def merge_cpuinfo(texts: Sequence[str], _: str) -> str:
    """Return all CPUs, numbered on from text to text, as in stat."""
    blocks = [block for text in texts for block in text.strip("\n").split("\n\n")]
    merged = []
    for number, block in enumerate(blocks):
        found = re.match(r"processor\s*: \d+", block, re.ASCII)
        if not found:
            raise ProtocolError(f"no CPU: {block:.60}")
        merged.append(f"processor\t: {number}{block[found.end() :]}\n\n")
    return "".join(merged)


MERGE = {
    "loadavg": merge_loadavg,
    "stat": merge_stat,
    "meminfo": merge_meminfo,
    "cpuinfo": merge_cpuinfo,
}


def _read_own() -> Mapping[str, str]:
    texts = {name: Path("/proc", name).read_text() for name in SYSTEM}
    return {**texts, "cpuinfo": shorten_cpuinfo(texts["cpuinfo"])}


class ReadSystem(Request[Mapping[str, str]], kind="proc-system"):
    """Return the receiver's four files, by name."""


async def answer_system(_request: ReadSystem, _call: Call) -> Mapping[str, str]:
    return _read_own()


class System:
    """The four files, all of one moment; and the files of sysvipc."""

    def __init__(self, table: ForeignRows, ics: Ics) -> None:
        self._table = table
        self._ics = ics
        self._known: dict[int, Mapping[str, str]] = {}
        self._made = 0.0
        self._content: Mapping[str, bytes] = {}
        self._lock = asyncio.Lock()

    async def read(self, name: str) -> bytes:
        """Return a file's content of now or of a moment ago."""
        if name in TABLES:
            return await read_table(self._ics, self._table.others, name)
        async with self._lock:
            if time.monotonic() - self._made > FRESH_S:
                self._content = await self._make()
                self._made = time.monotonic()
        return self._content[name]

    async def _make(self) -> Mapping[str, bytes]:
        others = self._table.others
        await asyncio.gather(*map(self._ask, others))
        own = self._ics.node
        self._known[own] = _read_own()
        nodes = sorted(self._known.keys() & (others | {own}))
        return {
            name: merge(
                [self._known[node][name] for node in nodes], self._known[own][name]
            ).encode()
            for name, merge in MERGE.items()
        }

    async def _ask(self, node: int) -> None:
        try:
            answer = await self._ics.ask(node, ReadSystem(), timeout_s=SILENT_S)
            texts = {name: wire.get(answer, name, str) for name in SYSTEM}
            for name, merge in MERGE.items():
                merge([texts[name]], texts[name])
            self._known[node] = texts
        except SsiError as error:
            logger.warning("node%d does not report its load and memory: %s", node, error)
