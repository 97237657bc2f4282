# SPDX-License-Identifier: GPL-2.0-or-later
"""Watches CRIU and its helper processes, any of which may be killed or hang at any time."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import os
import signal
from collections.abc import Awaitable, Callable, Collection

from ssi.node.base.processes import count_ran_s, find_start, is_ending, read_stat, start_of
from ssi.node.base.smallfiles import is_readable
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.process.files.device import get_descriptor
from ssi.node.process.table.waking import PROGRAM

STILL_S = 120.0
"""A process that has used no CPU time for this long is considered to hang.

The root file system may be blocked for a while when other nodes recover it.
"""


class Fate(enum.Enum):
    """The state of a process after CRIU has released it."""

    RUNS = "runs"
    GHOST = "ghost"
    GONE = "gone"


class Watched:
    """A process whose exit ssid watches for through a pidfd. It need not be a child of ssid."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.start_time = 0
        self.ended = asyncio.Event()
        self._fd = -1
        try:
            self._fd = os.pidfd_open(pid)
            self.start_time = start_of(pid)
        except (OSError, ValueError, IndexError):
            self.close()
        else:
            asyncio.get_running_loop().add_reader(self._fd, self.close)

    @classmethod
    def find(cls, pid: int, start_time: int) -> Watched:
        """Return a process that an earlier ssid watched; a reused PID counts as exited."""
        one = cls(pid)
        if one.start_time != start_time:
            one.close()
        return one

    def dump(self) -> tuple[int, int]:
        """Return the arguments for `find`."""
        return self.pid, self.start_time

    def close(self) -> None:
        """Stop watching the process, and mark the process as exited."""
        if self._fd >= 0:
            asyncio.get_running_loop().remove_reader(self._fd)
            os.close(self._fd)
        self._fd = -1
        self.ended.set()

    def check(self) -> None:
        """Raise CriuKilled if the process has exited, even if the event loop has not noticed."""
        if self._fd < 0 or is_readable(self._fd):
            raise CriuKilled

    def take(self, fd: int) -> int:
        """Return a duplicate of a descriptor of the process; raises OSError."""
        return get_descriptor(self._fd, fd)

    def kill(self) -> None:
        if self._fd >= 0:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._fd, signal.SIGKILL)

    async def wait_end(self) -> None:
        """Wait until the process has exited; kill it if it makes no progress."""
        if not await wait_first([self.ended.wait()], lambda: spent(self.pid)):
            self.kill()
            await self.ended.wait()


async def wait_first(
    events: Collection[Awaitable[object]], progress: Callable[[], object] | None = None
) -> bool:
    """Wait for one of several events; return False if the value of `progress` stops changing."""
    tasks = [asyncio.ensure_future(event) for event in events]
    before: object = None
    try:
        while True:
            done, _ = await asyncio.wait(
                tasks, timeout=STILL_S, return_when=asyncio.FIRST_COMPLETED
            )
            if done:
                return True
            now = progress() if progress else object()
            if now == before:
                return False
            before = now
    finally:
        for task in tasks:
            task.cancel()
            # A caller that needs the result of an event looks at the event itself.
            task.add_done_callback(lambda task: task.cancelled() or task.exception())


def spent(*pids: int) -> float:
    """Return the CPU time that these processes have used, in seconds."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, IndexError):
            total += count_ran_s(read_stat(pid))
    return total


def find_fate(pid: int, start_time: int) -> Fate:
    """Return the state of the process with this PID and start time after CRIU has released it."""
    try:
        program = os.readlink(f"/proc/{pid}/exe")
    except OSError:
        return Fate.GONE
    if find_start(pid) != start_time or is_ending(pid):
        return Fate.GONE
    # Check the executable, not the memory, because reading the memory may block.
    return Fate.GHOST if program.endswith(PROGRAM) else Fate.RUNS


def is_returning(pid: int) -> bool:
    """Return whether a process runs `homecoming`, which turns it into a ghost after a failure."""
    with contextlib.suppress(OSError):
        return os.readlink(f"/proc/{pid}/exe").endswith("/usr/lib/ssi/homecoming")
    return False


class CriuKilled(CannotMove):
    """CRIU has exited without an instruction from ssid, so the process resumes."""

    def __init__(self) -> None:
        super().__init__("CRIU was killed")
