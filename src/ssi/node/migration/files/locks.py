# SPDX-License-Identifier: GPL-2.0-or-later
"""Transfers file locks in a migration, so that no other process can take them in between.

The target requests the locks before the source releases them. The restoring CRIU forks helpers,
called *takers*, which share the process's descriptors and wait for the locks
(native/criu/locks.c). The takers get the locks when the source releases them. If another process
has waited longer, the migration is refused.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import itertools
import os
import re
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

from ssi.common import uapi
from ssi.common.wire import Natural, Record
from ssi.node.base import features
from ssi.node.base.caller import Pid
from ssi.node.base.processes import is_ending, kill, list_pids, state_of
from ssi.node.base.smallfiles import read_bytes, read_record, read_text
from ssi.node.base.waiting import STEP_S
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.migration.criu.criu import VARIABLE, CannotMove
from ssi.node.migration.criu.watched import Watched
from ssi.node.process.files import flocks
from ssi.node.process.files.descriptors import is_on_root, is_same
from ssi.node.process.files.device import duplicated
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

LOCKSPACE = "root"
"""The DLM lock space of the root file system, which mount has created."""

QUEUED_S = 30.0

SYS_FLOCK = 73  # x86-64
SYS_FCNTL = 72
_F_OFD_SETLKW = 38
_LOCK = re.compile(r"^lock:\s+\d+: (\w+)\s+\w+\s+\w+ \S+ [0-9a-f]+:[0-9a-f]+:(\d+) ", re.MULTILINE)
_WAITING = re.compile(r"^(\d+) .* nodeid (\d+) pid (\d+) .*\bWAITING\b", re.MULTILINE)

KINDS = frozenset({"FLOCK", "POSIX", "OFDLCK"})
"""The kernel's names for the kinds of locks that can move."""


class Lock(Record):
    """A process's lock on a file, or on a part of a file."""

    kind: str
    inode: Natural
    path: str
    fd: int = -1


def list_locks(pid: int) -> list[Lock]:
    """Return the locks that a process holds; raises OSError."""
    found = []
    for name in os.listdir(f"/proc/{pid}/fdinfo"):
        with contextlib.suppress(FileNotFoundError):  # the descriptor has just been closed
            info = read_record(f"/proc/{pid}/fdinfo/{name}")
            for kind, inode in _LOCK.findall(info):
                path = os.readlink(f"/proc/{pid}/fd/{name}")
                found.append(Lock(kind, int(inode), path, int(name)))
    return found


def offer_locks(pid: int) -> list[Lock]:
    """Prepare the locks of a frozen process for the handover, and return them; raises OSError."""
    held = list_locks(pid)
    for lock in held:
        if lock.kind == "FLOCK":
            _prepare_handover(pid, lock.fd)
    return held


def _prepare_handover(pid: int, fd: int) -> None:
    """Raise BlockingIOError unless a file holds its flock, or the DLM has queued its request."""
    with duplicated(pid, fd) as mine:
        fcntl.ioctl(mine, uapi.GFS2_FLOCK_HANDOVER)


def find_unsupported(held: Iterable[Lock], node: int) -> Iterator[Obstacle]:
    """Yield a reason for each lock that another process could take during a migration."""
    for lock in () if features.FLOCKS else held:
        if lock.kind == "FLOCK":
            yield Obstacle(
                f"the process holds an flock on {lock.path}, and the kernel of node{node} lacks "
                "the feature 'flocks'",
                Remedy.AWAIT_UNLOCK,
            )


def _list_in_flock_queue(takers: Collection[int]) -> set[int]:
    """Return the takers whose request for an flock has reached the lock's master."""
    found = set()
    for pid in takers:
        # The request is still on its way, or the taker is not in a system call or has exited.
        with contextlib.suppress(OSError, ValueError):
            number, fd, *_ = read_text(f"/proc/{pid}/syscall").split()
            if int(number) == SYS_FLOCK:
                _prepare_handover(pid, int(fd, 16))
                found.add(pid)
    return found


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield a reason for each lock of a process that cannot migrate."""
    for fd, path in processes.opened[pid]:
        if path.startswith("/") and flocks.find_held(pid, fd):
            yield Obstacle(
                f"the process shares a lock on {path} with processes on its previous node",
                Remedy.AWAIT_UNLOCK,
            )
    held = list_locks(pid)
    sharers = processes.find_sharers(pid, {lock.fd for lock in held})
    for lock in held:
        what = f"the process holds a lock on {lock.path}"
        if lock.kind not in KINDS:
            yield Obstacle(f"{what}, a {lock.kind.lower()}", Remedy.AWAIT_UNLOCK)
        elif not is_on_root(lock.path, Path(f"/proc/{pid}/fd/{lock.fd}").stat()):
            yield Obstacle(what, Remedy.AWAIT_UNLOCK)
        elif others := [o for o, fd in sharers[lock.fd] if is_same(pid, lock.fd, o, fd)]:
            yield Obstacle(f"{what}, which process {others[0]} also has open", Remedy.MOVE_TREE)


def _waits(number: int, operation: int) -> bool:
    if number == SYS_FLOCK:
        return not operation & fcntl.LOCK_NB
    return number == SYS_FCNTL and operation in {fcntl.F_SETLKW, _F_OFD_SETLKW}


def find_waiting() -> list[tuple[int, int]]:
    """Return the threads of this node that wait for locks, each with the inode of its file.

    A process that has been killed is about to leave the queue, and does not count. A stopped or
    frozen thread is in no queue, although the kernel still shows its last system call.
    """
    found = []
    for directory in Path("/proc").glob("[0-9]*/task/[0-9]*"):
        # The thread has exited, or its descriptor refers to another file by now.
        with contextlib.suppress(OSError, ValueError, IndexError):
            number, *words = read_text(directory / "syscall").split()
            waits, thread = _waits(int(number), int(words[1], 16)), int(directory.name)
            if waits and state_of(thread) not in {"T", "t"} and not is_ending(thread):
                inode = (directory / "fd" / str(int(words[0], 16))).stat().st_ino
                found.append((thread, inode))
    return found


def list_takers(move: str) -> list[int]:
    """Return the local processes that are a migration's CRIU, or were forked from it."""
    wanted = f"{VARIABLE}={move}".encode()
    found = []
    for pid in list_pids():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            is_criu = read_text(f"/proc/{pid}/comm") == "criu\n"
            if is_criu and wanted in read_bytes(f"/proc/{pid}/environ").split(b"\0"):
                found.append(pid)
    return found


def end_takers(move: str) -> None:
    """Kill the processes that a migration's CRIU has left behind."""
    for pid in list_takers(move):
        kill(pid)


class Waiter(Record):
    """A process that waits for a lock."""

    node: int
    pid: Pid
    inode: Natural


class ListWaiters(Request[Sequence[Waiter]], kind="lock-waiters"):
    """Lists the receiver's threads that wait for locks on these inodes."""

    inodes: Sequence[Natural]


class Locks:
    """Finds the waiters for locks on all nodes."""

    def __init__(self, rpc: Rpc, ics: Ics) -> None:
        self._rpc = rpc
        ics.serve(ListWaiters.answered_by(self._answer))

    async def _answer(self, request: ListWaiters, _: Call) -> list[Waiter]:
        waiting, node = await asyncio.to_thread(find_waiting), self._rpc.node
        return [Waiter(node, pid, inode) for pid, inode in waiting if inode in request.inodes]

    async def wait_queued(self, takers: Collection[Watched]) -> None:
        """Wait until each taker has its lock or is in the lock's queue; raises CannotMove."""
        deadline = time.monotonic() + QUEUED_S
        while not await self._are_queued(takers):
            if time.monotonic() > deadline:
                raise CannotMove(
                    "the DLM does not answer the request for the process's locks; try again",
                    number=errno.EAGAIN,
                )
            await asyncio.sleep(STEP_S)

    async def _are_queued(self, takers: Collection[Watched]) -> bool:
        waiting = [taker.pid for taker in takers if not taker.ended.is_set()]
        in_line = await asyncio.to_thread(_list_in_flock_queue, waiting)
        in_line |= {one.pid for one in await _list_queued() if one.node == self._rpc.node}
        return all(taker.ended.is_set() or taker.pid in in_line for taker in takers)

    async def check(self, locks: Collection[Lock], ours: Collection[int] = ()) -> None:
        """Raise CannotMove if a process other than the local ones `ours` could get `locks`."""
        if obstacle := next(find_unsupported(locks, self._rpc.node), None):
            raise CannotMove(obstacle.reason, hint=obstacle.remedy)
        paths = {lock.inode: lock.path for lock in locks}
        if not paths:
            return
        request = ListWaiters(list(paths))
        found = await asyncio.gather(
            *(self._rpc.ask_or(node, request, ()) for node in self._rpc.alive)
        )
        for one in [*itertools.chain(*found), *await _list_queued()]:
            is_ours = one.node == self._rpc.node and one.pid in ours
            if one.inode in paths and not is_ours:
                raise CannotMove(
                    f"process {one.pid} on node{one.node} is waiting for the process's lock on "
                    f"{paths[one.inode]}",
                    hint=Remedy.AWAIT_UNLOCK,
                    number=errno.EAGAIN,
                )


async def _list_queued() -> list[Waiter]:
    """Return the waiters in the queues of fcntl's locks, which are the same on all nodes."""
    process = await asyncio.create_subprocess_exec(
        "dlm_tool",
        "plocks",
        LOCKSPACE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    text, _ = await process.communicate()
    return [
        Waiter(int(node), int(pid), int(inode))
        for inode, node, pid in _WAITING.findall(text.decode(errors="replace"))
    ]
