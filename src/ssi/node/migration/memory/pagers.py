# SPDX-License-Identifier: GPL-2.0-or-later
"""Post-copy migration: pagers fetch the memory of processes that have already resumed here.

The pager program is native/criu/pager.c. A pager survives a restart of ssid.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import mmap
import os
import signal
import socket
import struct
from pathlib import Path

from ssi.common import wire
from ssi.node.base.processes import find_flagged, read_status, reap, start_process
from ssi.node.base.smallfiles import read_bytes, read_record, write_bytes
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.state import State
from ssi.node.migration.criu.criu import ENTER, FOLLOWING, TransferMode
from ssi.node.migration.criu.images import CriuImage, Fields
from ssi.node.migration.criu.watched import Watched, wait_first
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.table.location import Locator
from ssi.node.userland.root import USERLAND

logger = logging.getLogger(__name__)

PROGRAM = "/usr/lib/ssi/pager"
DIRECTORY, KEPT = Path("/run/ssi/pagers"), Path("/run/ssi/kept")
SOCKET = "lazy-pages.socket"
"""CRIU looks for the pager at this socket next to the images."""
MISSING = "missing"

LEAST = 16 * 1024 * 1024
"""Less memory than this is sent with the dump, which takes no longer than setting up a pager."""

_ADDRESS, _PAGES, _FLAGS = 1, 2, 4
_LAZY = 2
_HEAD = 1
"""Entries of a pagemap before its pages."""
_PAIR = struct.Struct("=QQ")
_MISSES = b"um"
"""The kernel's word in smaps for a mapping of which pages may be missing."""


def choose_mode(processes: ProcessSet, *, whole: bool) -> TransferMode:
    """Choose how to transfer the processes' memory; raises ProcessLookupError.

    `whole` rules out post-copy.
    """
    if not processes.scope.allows_post_copy:
        return TransferMode.BY_CRIU
    fields = read_status(processes.first)
    if "RssAnon" not in fields:
        raise ProcessLookupError(processes.first)  # the process has just exited
    own, shared, swapped = (
        int(fields[name][0]) * 1024 for name in ("RssAnon", "RssShmem", "VmSwap")
    )
    if own < LEAST:
        return TransferMode.BY_CRIU
    # Shared pages cannot follow later, and swapped pages would all be in memory at the same time.
    return TransferMode.AT_ONCE if whole or shared + swapped >= LEAST else TransferMode.LATER


def count_own(pid: int) -> int:
    """Return the number of a process's resident anonymous pages; raises ProcessLookupError."""
    return int(read_status(pid).get("RssAnon", ["0"])[0]) * 1024 // mmap.PAGESIZE


def find_missing(image: Path) -> list[tuple[int, int]]:
    """Return the address and page count of each range that the pager must fetch."""
    return [
        (entry.number(_ADDRESS), entry.number(_PAGES))
        for entry in CriuImage(image).entries[_HEAD:]
        if entry.number(_FLAGS) & _LAZY
    ]


def add_following(directory: Path, pid: int) -> None:
    """Add the pages that CRIU has not seen to the pagemap image of a process."""
    pairs = sorted(_PAIR.iter_unpack(read_bytes(directory / FOLLOWING)))
    image = CriuImage(directory / f"pagemap-{pid}.img")
    known = 0
    for address, count in pairs:
        # CRIU scans some pages twice where mappings are small.
        start, end = max(address, known), address + count * mmap.PAGESIZE
        known = max(known, end)
        if start < end:
            pages = (end - start) // mmap.PAGESIZE
            image.entries.append(Fields.of({_ADDRESS: start, _PAGES: pages, _FLAGS: _LAZY}))
    image.entries[_HEAD:] = sorted(image.entries[_HEAD:], key=lambda one: one.number(_ADDRESS))
    image.save()


def count_pages(pid: int) -> int:
    """Return the number of resident pages of a process, 0 if the process is gone."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return int(read_record(f"/proc/{pid}/statm").split()[1])
    return 0


def _misses(pid: int) -> bool:
    """Return whether pages of a process may be missing."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        return next(find_flagged(pid, _MISSES), None) is not None
    return False


class Pager(wire.Value):
    """A pager, and the node from which the pager fetches."""

    process: Watched
    source: int
    pid: int
    pages: int
    """The number of pages that the process left on the source."""

    def signal(self, number: int) -> None:
        if not self.process.ended.is_set():
            # Init reaps the pager of an earlier ssid.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)


class Pagers:
    """Tracks this node's pagers, and the memory holders of processes that have left.

    native/criu/pagesource.c creates the memory holders, which users do not see. A holder exits when
    all pages have been fetched, or when its page server has exited.
    """

    def __init__(self, cluster: Cluster, locator: Locator) -> None:
        self._hidden = locator.kept
        self._all: dict[str, Pager] = {}
        """The pagers, by migration ID."""
        self._tasks = Tasks()
        cluster.on_change.append(self._check_for_losses)
        self._load()

    def add_memory_holder(self, pid: int) -> None:
        """Hide a memory holder until it exits."""
        process = Watched(pid)
        (KEPT / str(pid)).write_text(f"{process.start_time}\n")
        self._hide(process)

    def _hide(self, holder: Watched) -> None:
        self._hidden.add(holder.pid)
        self._tasks.spawn(self._await_memory_holder(holder))

    async def _await_memory_holder(self, holder: Watched) -> None:
        await holder.ended.wait()
        (KEPT / str(holder.pid)).unlink(missing_ok=True)
        self._hidden.discard(holder.pid)

    def start(self, directory: Path, pid: int, source: int, connection: socket.socket) -> None:
        """Start a pager for the images in `directory`, which came through `connection`."""
        move = directory.name
        missing = directory / MISSING
        ranges = find_missing(directory / f"pagemap-{pid}.img")
        write_bytes(missing, b"".join(_PAIR.pack(*each) for each in ranges))
        with socket.socket(socket.AF_UNIX) as listener, missing.open("rb") as file:
            listener.bind(os.fspath(directory / SOCKET))
            listener.listen()
            fds = [one.fileno() for one in (listener, connection, file)]
            argv = [ENTER, os.fspath(USERLAND), PROGRAM, *map(str, fds)]
            process = Watched(start_process(argv, fds=fds))
        pager = Pager(process, source, pid, sum(count for _, count in ranges))
        (DIRECTORY / move).write_bytes(wire.encode(pager))
        logger.info(
            "migration %s: %d pages of process %d will be fetched after it resumes",
            move,
            pager.pages,
            pid,
        )
        self._watch(move, pager)

    def _watch(self, move: str, pager: Pager) -> None:
        self._all[move] = pager
        self._tasks.spawn(self._await_end(move, pager.process))

    async def _await_end(self, move: str, process: Watched) -> None:
        await process.ended.wait()
        reap(process.pid)
        (DIRECTORY / move).unlink(missing_ok=True)
        del self._all[move]

    def _check_for_losses(self, _: State, now: State) -> None:
        for pager in self._all.values():
            if pager.source not in now.view.alive:
                pager.signal(signal.SIGUSR1)

    def _load(self) -> None:
        """Find the pagers and memory holders that earlier ssids have started."""
        KEPT.mkdir(mode=0o700, exist_ok=True)
        for path in KEPT.iterdir():
            self._hide(Watched.find(int(path.name), int(path.read_text() or 0)))
        DIRECTORY.mkdir(mode=0o700, exist_ok=True)
        for path in DIRECTORY.iterdir():
            try:
                saved = json.loads(read_bytes(path))
            except ValueError:
                path.unlink()
                continue
            self._watch(path.name, Pager(Watched.find(*saved.pop("process")), **saved))

    def count_missing(self) -> int:
        """Return how many pages are still to come, as far as can be known."""
        return sum(max(pager.pages - count_pages(pager.pid), 0) for pager in self._all.values())

    def kill(self, move: str) -> None:
        """Kill the pager, if any, of a process that will not run here."""
        if pager := self._all.get(move):
            pager.signal(signal.SIGKILL)

    async def wait(self, pid: int) -> None:
        """Wait until all memory of a process is here."""
        while self._all:
            if not await asyncio.to_thread(_misses, pid):
                return
            # The last pager may have ended while the thread inspected the process.
            if ends := [pager.process.ended.wait() for pager in self._all.values()]:
                await wait_first(ends)
