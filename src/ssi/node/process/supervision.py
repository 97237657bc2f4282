# SPDX-License-Identifier: GPL-2.0-or-later
"""The service supervisor: units, keepalive and inittab.ssi run their processes through it.

This supervisor starts a process with the mark of its lineage, and follows the lineage's main
process, whether the launcher is its parent or a daemon has replaced it. All state is in the
launcher and in the marks, so a new ssid goes on where the last one was killed.
"""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import os
import signal
import struct
from collections.abc import Callable, Mapping, Sequence

from ssi.common.wire import Record
from ssi.node.base.libc import LIBC
from ssi.node.base.marks import Mark, make_limits
from ssi.node.base.processes import (
    EXIT_CODE,
    PARENT,
    START,
    STATE,
    find_start,
    is_ending,
    read_stat,
    start_of,
)
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.waiting import by_own_thread, wait_at_most, wait_readable
from ssi.node.process.lineages import Choice, Lineages, list_chosen
from ssi.node.userland.launcher import Launcher, Program
from ssi.node.userland.root import SYSROOT

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# PIDFD_GET_INFO, since Linux 6.15 with the exit status of a process that has been reaped.
_GET_INFO, _HAS_EXIT = 0xC040FF0B, 8
_INFO = struct.Struct("=Q52xi")


class Process(Record):
    """A process of this node; `key` names the launcher's job, if the launcher is its parent."""

    pid: int = 0
    start_time: int = 0
    key: str = ""


def _find_daemon(choice: Choice) -> int | None:
    lineage = {}
    for pid in list_chosen(choice):
        with contextlib.suppress(OSError):
            if pid != choice.leader and not is_ending(pid):
                lineage[pid] = read_stat(pid)
    eldest = [pid for pid, fields in lineage.items() if int(fields[PARENT]) not in lineage]
    return min(eldest, key=lambda pid: int(lineage[pid][START]), default=None)


def _read_exit(process: Process, pidfd: int) -> int | None:
    """Return the wait status of another parent's child, which has just ended."""
    with contextlib.suppress(OSError, IndexError):
        fields = read_stat(process.pid)
        if fields[STATE] == "Z" and int(fields[START]) == process.start_time:
            return int(fields[EXIT_CODE])
    with contextlib.suppress(OSError):
        known, status = _INFO.unpack(fcntl.ioctl(pidfd, _GET_INFO, _INFO.pack(_HAS_EXIT, 0)))
        return int(status) if known & _HAS_EXIT else None
    return None


def _sync_root() -> None:
    with closing_fd(os.open(SYSROOT, os.O_RDONLY | os.O_CLOEXEC)) as fd:
        LIBC.syncfs(fd)


class Supervisor:
    """Starts, follows and stops the processes of this node's services."""

    def __init__(self, launcher: Launcher, lineages: Lineages) -> None:
        self.launcher = launcher
        self.lineages = lineages

    async def start(
        self, key: str, program: Program, fds: Sequence[int], mark: Mark | None = None,
        limits: Mapping[int, tuple[int, int]] | None = None,
    ) -> Process:  # fmt: skip
        """Start a job, unless one has this key already; raises OSError, SsiError."""
        await self.launcher.wait_connected()
        if mark:
            marked = dict(enumerate(make_limits(self.launcher.pid, mark))) | dict(limits or {})
            program = dataclasses.replace(program, limits=list(marked.values()))
        pid = await self.launcher.start(key, program, fds)
        return Process(pid, find_start(pid), key)

    async def wait(self, process: Process) -> int | None:
        """Return a process's exit status at its end: negative for a signal, None if unknown."""
        await self.launcher.wait_connected()
        job = self.launcher.job_of(process.key)
        if job and job[0] == process.pid:
            status = await self.launcher.wait(process.key)
            if self.launcher.job_of(process.key):
                return os.waitstatus_to_exitcode(status)
        # The process is not the launcher's child, or the launcher was killed.
        with contextlib.suppress(OSError), closing_fd(os.pidfd_open(process.pid)) as pidfd:
            if start_of(process.pid) == process.start_time:
                await wait_readable(pidfd)
                ended = _read_exit(process, pidfd)
                return None if ended is None else os.waitstatus_to_exitcode(ended)
        return None

    async def find_daemon(self, choice: Choice) -> int | None:
        """Return the lineage's oldest process whose parent is outside the lineage."""
        return await by_own_thread(lambda: _find_daemon(choice))

    async def stop(
        self, process: Process, number: int, *, timeout_s: float | None, group: bool = True
    ) -> bool:
        """Send a signal, and SIGKILL after `timeout_s`; return False if SIGKILL was needed.

        With `group`, the signals also reach the group that the process leads.
        """
        self.signal(process, number, group=group)
        self.signal(process, signal.SIGCONT, group=group)  # a stopped process could not react
        if await wait_at_most(timeout_s, self.wait(process)):
            return True
        self.signal(process, signal.SIGKILL, group=group)
        await self.wait(process)
        return False

    def signal(self, process: Process, number: int, *, group: bool = False) -> None:
        """Signal a process, unless it has ended."""
        pid = process.pid
        with contextlib.suppress(ProcessLookupError):
            if pid and find_start(pid) == process.start_time:
                leads = group and os.getpgid(pid) == pid
                send: Callable[[int, int], None] = os.killpg if leads else os.kill
                send(pid, number)

    async def sync(self) -> None:
        """Write this node's changes to the disk, before another node learns that a job has run."""
        await by_own_thread(_sync_root)
