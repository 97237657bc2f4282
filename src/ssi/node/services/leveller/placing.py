# SPDX-License-Identifier: GPL-2.0-or-later
"""The choice of a node for a program that a process below bash-ll executes (native/lib/levelled.c).

A file in the userland exists when another node would serve a new process better. The file marks the
programs that the library need not ask about: programs that were seen to use hardly any CPU
time. Without the file, and for the marked programs, an exec is an ordinary exec.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from ssi.common.wire import Value
from ssi.node.base.listening import DIRECTORY
from ssi.node.base.processes import STATE, count_ran_s, read_stat
from ssi.node.base.smallfiles import read_record, write_bytes
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import by_own_thread
from ssi.node.services.leveller import choice
from ssi.node.services.leveller.choice import Load
from ssi.node.userland.root import SYSROOT

FILE = DIRECTORY / "staying"
BITS = 32768
"""As in native/lib/levelled.c."""

POLL_S = 0.3
WORKS_S = 0.1
"""CPU time that a program worth asking about has used after POLL_S, unless it is runnable."""

FORGOTTEN_S = 300.0
"""After this time the library asks again about a program that was light."""

LOCAL = ("usr/bin/hostname", "usr/bin/uname", "usr/lib/ssi/command", "usr/bin/onnode")
"""Programs that always begin where they are called: they tell of the node, or ask its daemon."""

DISPATCHERS = frozenset({"make", "gmake", "ninja", "xargs", "parallel"})
"""Programs that stay where they are called: elsewhere, their jobs could not be placed."""


def choose_node(loads: Mapping[int, Load], own: int) -> int:
    """Return where a new process that works begins."""
    if own not in loads:
        return own
    return choice.choose_place(1.0, 0, loads, own) or own


def is_crowded(loads: Mapping[int, Load], own: int) -> bool:
    """Return whether the next process but one would be better off elsewhere."""
    return own in loads and choose_node({**loads, own: loads[own].add(1.0)}, own) != own


def find_local() -> Iterator[int]:
    """Yield the inodes of programs that tell of the node where they run."""
    for name in LOCAL:
        with contextlib.suppress(OSError):
            yield (SYSROOT / name).stat().st_ino


def is_dispatcher(pid: int) -> bool:
    """Return whether a process runs one of DISPATCHERS; False if the process is gone."""
    try:
        return read_record(f"/proc/{pid}/comm").removesuffix("\n") in DISPATCHERS
    except OSError:
        return False


def find_program(pid: int) -> int:
    """Return the inode of a process's program; raises OSError. The call may wait for the root."""
    return Path(f"/proc/{pid}/exe").stat().st_ino


class Placement(Value):
    """Where a program begins."""

    node: int
    end: Callable[[], None]
    """To be called at the end of a program that began on another node."""


class Placing:
    """The file, and the observed behaviour of programs, by their inodes."""

    def __init__(self, file: Path = FILE) -> None:
        self._file = file
        self._light: dict[int, float] = {}
        """Until when a program is not asked about."""
        self._working: dict[int, float] = {}
        """Until when a program does not count as light, regardless of observations."""
        self._written: bytes | None = None
        self._tasks = Tasks()
        self._local: list[int] = []
        file.unlink(missing_ok=True)

    async def prepare(self) -> None:
        """Find the programs that never begin elsewhere, once the root is mounted."""
        self._local = await by_own_thread(lambda: list(find_local()))

    def update(self, *, asks: bool) -> None:
        """Update the file, or remove the file if the library need not ask."""
        now_s = time.monotonic()
        self._light, self._working = (
            {inode: until_s for inode, until_s in known.items() if until_s > now_s}
            for known in (self._light, self._working)
        )
        if asks:
            bits = bytearray(BITS // 8)
            for inode in (*self._local, *self._light):
                bits[inode % BITS // 8] |= 1 << inode % 8
            self._write(bytes(bits))
        elif self._written is not None:
            self._written = None
            self._file.unlink(missing_ok=True)

    def _write(self, bits: bytes) -> None:
        if bits != self._written:
            fresh = self._file.with_suffix(".new")
            write_bytes(fresh, bits)
            fresh.chmod(0o644)
            fresh.rename(self._file)
            self._written = bits

    def learn(self, inode: int, *, light: bool) -> None:
        """Note whether a program uses the CPU."""
        if light and self._working.get(inode, 0.0) < time.monotonic():
            self._light[inode] = time.monotonic() + FORGOTTEN_S
        if self._written is not None:
            self.update(asks=True)

    def learn_working(self, inode: int) -> None:
        """Note that a program is worth asking about: an interpreter may be light or busy."""
        self._working[inode] = time.monotonic() + FORGOTTEN_S
        self._light.pop(inode, None)

    def begin(self, inode: int, pid: int, node: int, own: int) -> Placement:
        """Return a program's placement, and observe whether the program is light."""
        start_s = time.monotonic()
        if node == own:
            self._tasks.spawn(self._watch(inode, pid))
            return Placement(node, lambda: None)
        return Placement(
            node, lambda: self.learn(inode, light=time.monotonic() - start_s < WORKS_S)
        )

    async def _watch(self, inode: int, pid: int) -> None:
        """Learn from a process that has just begun here."""
        await asyncio.sleep(POLL_S)  # the process's work during this time is the measurement
        light = True  # a process that has ended already
        with contextlib.suppress(OSError):
            fields = read_stat(pid)
            light = fields[STATE] != "R" and count_ran_s(fields) < WORKS_S
        self.learn(inode, light=light)
