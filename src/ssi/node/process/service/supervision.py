# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts, watches and stops the processes of services on behalf of the service engine.

Each process starts with its service's mark. The main process of a service is a child of the
launcher, or a successor that a daemon has forked on any node. A process that has migrated is
watched through its ghost. All state is in the launcher and in the marks, so a new ssid continues
where the previous one was killed.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import fcntl
import os
import signal
import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Annotated

from ssi.common.errors import NodeLost
from ssi.common.wire import Natural, Record
from ssi.node.base.marks import Mark, make_limits, mark_process
from ssi.node.base.pids import origin_of
from ssi.node.base.processes import (
    EXIT_CODE,
    PARENT,
    START,
    STATE,
    find_start,
    is_ending,
    is_fork,
    read_stat,
    start_of,
)
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.surviving import surviving
from ssi.node.base.waiting import by_own_thread, wait_at_most, wait_readable
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.once import Once, make_token
from ssi.node.cluster.rpc import FOREVER_S, Rpc
from ssi.node.process.service.processes import Choice, ServiceProcesses
from ssi.node.process.table.location import Locator
from ssi.node.userland.launcher import Launcher, Program
from ssi.node.userland.rootfs import ROOT_FS

# PIDFD_GET_INFO, since Linux 6.15 with the exit status of a process that has been reaped.
_PIDFD_GET_INFO = 0xC040FF0B
_PIDFD_INFO_EXIT = 8
_INFO = struct.Struct("=Q52xi")


class ServiceProcess(Record):
    """A service's process or its ghost. `key` is its job, if the launcher is its parent."""

    pid: int = 0
    start_time: int = 0
    key: str = ""
    node: Natural = 0
    """The node that has the process; 0 is the reader's node."""


class ProcessExit(Record):
    """How a process has exited."""

    code: int | None = None
    """The exit status: negative for a signal, None if unknown."""
    is_lost: bool = False
    """Whether the process has died with another node."""


class FindMain(Request[ServiceProcess | None], kind="main-find"):
    """Finds the selected process `pid`, or for 0 the oldest whose parent is not selected."""

    choice: Choice
    pid: Natural


class WaitMain(Request[ProcessExit], kind="main-wait"):
    """Returns when the process has exited."""

    process: ServiceProcess


class SignalMain(Request[None], kind="main-signal"):
    """Signals the process, or the group that it leads."""

    process: ServiceProcess
    number: Annotated[int, range(signal.NSIG)]
    group: bool
    once: str = dataclasses.field(default_factory=make_token)


def _find_main(pids: Collection[int], skipped: Collection[int], wanted: int) -> int:
    stats = {}
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if not is_ending(pid):
                stats[pid] = read_stat(pid)
    found = (
        pid
        for pid, fields in stats.items()
        if pid not in skipped and (pid == wanted if wanted else int(fields[PARENT]) not in stats)
    )
    return min(found, key=lambda pid: int(stats[pid][START]), default=0)


def _read_exit(process: ServiceProcess, pidfd: int) -> int | None:
    """Return the wait status of another parent's child, which has just exited."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError, IndexError):
        fields = read_stat(process.pid)
        # The kernel reaps an orphan itself. The pidfd wakes ssid before it has the status.
        if fields[STATE] in "ZX" and int(fields[START]) == process.start_time:
            return int(fields[EXIT_CODE])
    # An older kernel lacks the call.
    with surviving("read an exit status", errno.ESRCH, errno.ENOTTY, errno.EINVAL):
        known, status = _INFO.unpack(
            fcntl.ioctl(pidfd, _PIDFD_GET_INFO, _INFO.pack(_PIDFD_INFO_EXIT, 0))
        )
        return int(status) if known & _PIDFD_INFO_EXIT else None
    return None


class ServiceSupervisor:
    """Starts, watches and stops the processes of this node's services."""

    def __init__(
        self, cluster: Cluster, rpc: Rpc, locator: Locator, launcher: Launcher, ics: Ics
    ) -> None:
        self.launcher = launcher
        self.rpc = rpc
        self.service_processes = ServiceProcesses(cluster, rpc, locator, ics)
        self._cluster = cluster
        self._locator = locator
        self._once = Once()
        ics.serve(
            FindMain.answered_by(self._answer_find),
            WaitMain.answered_by(self._answer_wait),
            SignalMain.answered_by(self._answer_signal),
        )

    async def wait_disks(self) -> None:
        """Wait until this node has mounted the disks that it takes over from another node."""
        cluster = self._cluster
        await cluster.changes.wait_for(
            lambda: not cluster.state.mounts.awaits_disk(cluster.state.view, cluster.node)
        )

    async def clear(
        self, choice: Choice, what: str, *, timeout_s: float, keeps_own: bool = True
    ) -> None:
        """Terminate the processes that an earlier run of a service has left on any node.

        With `keeps_own`, the local processes that this node has started are kept.
        """
        choices, node = self.service_processes.everywhere(choice), self._cluster.node
        if keeps_own:
            choices[node] = dataclasses.replace(choice, spared=(*choice.spared, node))
        await self.service_processes.end(choices, what, timeout_s=timeout_s)

    async def start(
        self,
        key: str,
        program: Program,
        fds: Sequence[int],
        mark: Mark | None = None,
        limits: Mapping[int, tuple[int, int]] | None = None,
    ) -> ServiceProcess:
        """Start a job, unless one has this key already; raises OSError, SsiError."""
        await self.launcher.wait_connected()
        if mark:
            marked = dict(enumerate(self._make_limits(mark))) | dict(limits or {})
            program = dataclasses.replace(program, limits=list(marked.values()))
        return self.identify(await self.launcher.start(key, program, fds), key)

    def _make_limits(self, mark: Mark) -> list[tuple[int, int]]:
        return make_limits(self.launcher.pid, mark)

    def identify(self, pid: int, key: str = "") -> ServiceProcess:
        """Return the local process that has `pid` now. Its start time is 0 if it is gone."""
        return ServiceProcess(pid, find_start(pid), key)

    def mark(self, pid: int, mark: Mark) -> None:
        """Mark a process of this node, unless it has exited or a security module forbids that."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            mark_process(pid, mark)

    def read_name(self, pid: int) -> bytes:
        """Return the name of a process's program; none if the process is gone."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return Path(f"/proc/{pid}/comm").read_bytes()
        return b""

    def is_new_copy(self, pid: int, name: bytes) -> bool:
        """Return whether a process has executed the program `name` anew: a fork is a worker."""
        return bool(name) and self.read_name(pid) == name and not is_fork(pid)

    async def wait(self, process: ServiceProcess) -> ProcessExit:
        """Wait until a process has exited."""
        if process.node not in {0, self._cluster.node}:
            with contextlib.suppress(NodeLost):
                return await self.rpc.ask(process.node, WaitMain(process), timeout_s=FOREVER_S)
            return ProcessExit(is_lost=True)
        code = await self._wait_here(process)
        return ProcessExit(code, self._locator.ghosts.lost.get(process.pid) == process.start_time)

    async def _answer_wait(self, request: WaitMain, _: Call) -> ProcessExit:
        return await self.wait(request.process)

    async def _wait_here(self, process: ServiceProcess) -> int | None:
        await self.launcher.wait_connected()
        job = self.launcher.job_of(process.key)
        if job and job[0] == process.pid:
            status = await self.launcher.wait(process.key)
            if self.launcher.job_of(process.key):
                return os.waitstatus_to_exitcode(status)
        # The process is not the launcher's child, or the launcher was killed.
        # ESRCH or ENOENT if it is gone; EINVAL if only its group or session has the number.
        with (
            surviving("watch a process", errno.ESRCH, errno.ENOENT, errno.EINVAL),
            closing_fd(os.pidfd_open(process.pid)) as pidfd,
        ):
            if start_of(process.pid) == process.start_time:
                await wait_readable(pidfd)
                ended = _read_exit(process, pidfd)
                return None if ended is None else os.waitstatus_to_exitcode(ended)
        return None

    async def find_main(self, choice: Choice, pid: int = 0) -> ServiceProcess | None:
        """Return process `pid` of a service, or else its oldest process with a parent outside."""
        request = FindMain(choice, pid)
        if (found := await self._answer_find(request)) or not choice.floats:
            return found
        answers = await self.rpc.ask_all(self.service_processes.everywhere(choice), request)
        return next(filter(None, answers.values()), None)

    async def _answer_find(self, request: FindMain, _: Call | None = None) -> ServiceProcess | None:
        pids, node = await self.service_processes.list_here(request.choice), self._cluster.node
        pids.discard(request.choice.leader)
        # The ghost on the home node represents a process that has migrated.
        locator = self._locator
        away = (one.pid for one in locator.ghosts if one.body_node and not one.is_descriptor_holder)
        homes = {pid for pid in away if origin_of(pid) == node}
        skipped = (locator.hidden | {body.pid for body in locator.bodies.all}) - homes
        pid = await by_own_thread(lambda: _find_main(pids, skipped, request.pid))
        return ServiceProcess(pid, find_start(pid), node=node) if pid else None

    async def stop(
        self, process: ServiceProcess, number: int, *, timeout_s: float | None, group: bool = True
    ) -> bool:
        """Send a signal, and SIGKILL after `timeout_s`; return False if SIGKILL was needed.

        With `group`, the signals also reach the group that the process leads.
        """
        await self.signal(process, number, group=group)
        await self.signal(process, signal.SIGCONT, group=group)  # a stopped process could not react
        if await wait_at_most(timeout_s, self.wait(process)):
            return True
        await self.signal(process, signal.SIGKILL, group=group)
        await self.wait(process)
        return False

    async def signal(self, process: ServiceProcess, number: int, *, group: bool = False) -> None:
        """Signal a process, unless it has exited."""
        if process.node not in {0, self._cluster.node}:
            await self.rpc.tell(process.node, SignalMain(process, number, group))
            return
        pid = process.pid
        with contextlib.suppress(ProcessLookupError):
            if pid and find_start(pid) == process.start_time:
                leads = group and os.getpgid(pid) == pid
                send: Callable[[int, int], None] = os.killpg if leads else os.kill
                send(pid, number)

    async def _answer_signal(self, request: SignalMain, _: Call) -> None:
        if self._once.is_first(request.once):
            await self.signal(request.process, request.number, group=request.group)

    async def sync(self) -> None:
        """Write this node's changes to the disk, before another node learns that a job has run."""
        with surviving("sync the root file system"):
            await ROOT_FS.hand_on_all()
