# SPDX-License-Identifier: GPL-2.0-or-later
"""pidfds of remote processes, implemented as descriptors of the remote device.

Such a pidfd becomes readable when its process exits, and can be used to signal the process. The
handle encodes all the state, and the kernel keeps the handle, so ssid saves nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import select
import signal
from collections.abc import Iterator

from ssi.common.errors import NodeLost
from ssi.common.wire import Natural
from ssi.node.base.caller import Pid, read_caller, read_memory
from ssi.node.base.pids import origin_of
from ssi.node.base.processes import MAX_START_TIME, start_of
from ssi.node.base.smallfiles import closing_fd, read_record
from ssi.node.base.waiting import wait_readable
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import FOREVER_S, Rpc
from ssi.node.ioproxy.frames import KIND_SHIFT, ObjectKind
from ssi.node.ioproxy.opened import kind_of
from ssi.node.process.calls.listener import CONTINUE, CallVerdict, HeldCall
from ssi.node.process.calls.remote import RemoteCalls, is_forged, is_restorer, is_thread_of
from ssi.node.process.files.device import PATH, Device, DeviceCall, Notify, Owner, Result
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.signals import INFO_SIZE
from ssi.node.process.table.inquiries import NOBODY, Inquiry, Locate, Reply
from ssi.node.process.table.location import Locator

# x86-64
SYS_PIDFD_OPEN = 434
SYS_PIDFD_SEND_SIGNAL = 424

NONBLOCK = os.O_NONBLOCK
"""The only supported flag of pidfd_open: a thread's pidfd (PIDFD_THREAD) is not available."""

PID_BITS = 22
_NATIVE = "anon_inode:[pidfd]", "pidfd:"


class GetStartTime(Inquiry, kind="begun"):
    """Returns a process's start time on the receiver's clock. A ghost answers for its body."""


class WaitExit(Request[None], kind="wait-exit"):
    """Returns when the process has exited."""

    pid: Pid
    start_time: Natural


class Pidfds(Owner):
    """Serves pidfd handles.

    A handle contains a PID and a start time, which identify one process.
    """

    def __init__(
        self, remote_calls: RemoteCalls, rpc: Rpc, locator: Locator, device: Device, ics: Ics
    ) -> None:
        self._remote_calls = remote_calls
        self._rpc = rpc
        self._locator = locator
        self._device = device
        self._watched: dict[int, asyncio.Task[None]] = {}
        """The tasks that wait for the exit of polled processes, by handle."""
        self._polled: dict[int, list[Notify]] = {}
        self._ended: set[int] = set()
        """Handles of processes that have exited."""
        remote_calls.judges[SYS_PIDFD_OPEN] = self._open
        remote_calls.judges[SYS_PIDFD_SEND_SIGNAL] = self._send_signal
        device.owners[ObjectKind.PROCESS] = self
        ics.serve(
            GetStartTime.answered_by(self._answer_start_time),
            WaitExit.answered_by(self._answer_wait_exit),
        )

    # -- the calls -------------------------------------------------------------------------------

    async def _open(self, call: HeldCall) -> CallVerdict:
        pid, flags = call.int_at(0), call.int_at(1)
        if pid < 0 or flags & ~NONBLOCK or is_thread_of(call.thread, pid):
            return CONTINUE
        # The migration of a frozen body has already searched for native pidfds.
        if Transit.FROZEN in self._locator.transit_of(pid) and not is_restorer(call.thread):
            await self._locator.locate(pid, Transit.FROZEN)
        if self._remote_calls.is_here(call, pid):
            return CONTINUE
        # The start time is on the home node's clock, wherever the process runs.
        home, reply = origin_of(pid), NOBODY
        if self._rpc.is_alive(home):
            reply = await self._rpc.ask_or(home, GetStartTime(pid), NOBODY)
        if reply.error:
            reply = await self._remote_calls.ask_where(GetStartTime(pid))
        if reply.error:
            return CallVerdict(error=reply.error)
        handle = (
            ObjectKind.PROCESS << KIND_SHIFT | (reply.result & MAX_START_TIME) << PID_BITS | pid
        )
        return CallVerdict(fd=await self._device.open(handle, os.O_RDWR | flags))

    async def _send_signal(self, call: HeldCall) -> CallVerdict:
        fd, number, address = call.int_at(0), call.int_at(1), call.arguments[2]
        pid, start_time = await self._find(call.thread, fd, number)
        if not pid:
            return CONTINUE
        if call.int_at(3):
            return CallVerdict(error=errno.EINVAL)
        info = read_memory(call.thread, address, INFO_SIZE) if address else b""
        if info and int.from_bytes(info[:4], "little", signed=True) != number:
            return CallVerdict(error=errno.EINVAL)
        if info and is_forged(info):
            return CallVerdict(error=errno.EPERM)
        return await self._remote_calls.send(call, pid, 0, number, info, start_time)

    async def _find(self, thread: int, fd: int, number: int) -> tuple[int, int]:
        """Return the PID and start time of a pidfd's process; zeroes if the kernel can send.

        A ghost forwards all signals but SIGSTOP, and a child proxy forwards none.
        """
        if _is_device(thread, fd):
            handle = await self._device.find_handle(read_caller(thread).pid, fd)
            return _unpack(handle) if kind_of(handle) == ObjectKind.PROCESS else (0, 0)
        pid, locator = _pid_of(thread, fd), self._locator
        if locator.is_left_behind(pid) or (number == signal.SIGSTOP and locator.is_ghost(pid)):
            return pid, 0
        return 0, 0

    # -- operations on a descriptor --------------------------------------------------------------

    async def poll(self, wanted: DeviceCall, events: int, notify: Notify | None) -> Result:
        """Return whether the process has exited."""
        handle = wanted.handle
        if handle in self._ended:
            return Result(events & (select.POLLIN | select.POLLRDNORM))
        if handle not in self._watched:
            self._watched[handle] = asyncio.create_task(self._watch(handle))
        if notify:
            self._polled.setdefault(handle, []).append(notify)
        return Result(0)

    def release(self, handle: int, _request_number: int) -> None:
        """Stop watching the process; the pollers of its other pidfds poll again."""
        self._ended.discard(handle)
        for notify in self._polled.pop(handle, []):
            notify()
        if task := self._watched.pop(handle, None):
            task.cancel()

    async def _watch(self, handle: int) -> None:
        """Wait until the process has exited, and notify the pollers."""
        pid, start_time = _unpack(handle)
        try:
            await self._rpc.ask(origin_of(pid), WaitExit(pid, start_time), timeout_s=FOREVER_S)
        except NodeLost:
            await self._follow(pid)
        self._ended.add(handle)
        self._watched.pop(handle, None)
        for notify in self._polled.pop(handle, []):
            notify()

    async def _follow(self, pid: int) -> None:
        """Wait for the exit of a process without a home node, following its migrations."""
        ended_at = None
        while True:
            found = await self._remote_calls.ask_where(Locate(pid))
            if found.error or (found.node, found.result) == ended_at:  # or a zombie
                return
            with contextlib.suppress(NodeLost):
                await self._rpc.ask(found.node, WaitExit(found.result, 0), timeout_s=FOREVER_S)
                ended_at = found.node, found.result

    # -- requests from other nodes ---------------------------------------------------------------

    async def _answer_start_time(self, request: GetStartTime, _: Call) -> Reply:
        pid = request.pid
        try:
            if not self._stands_for_itself(pid):
                return NOBODY
            if read_caller(pid).pid != pid:
                return Reply(errno.EINVAL)
            return Reply(result=start_of(pid))
        except OSError:
            return NOBODY

    async def _answer_wait_exit(self, request: WaitExit, _: Call) -> None:
        pid, start_time = request.pid, request.start_time
        gone = contextlib.suppress(ProcessLookupError, FileNotFoundError)
        with gone, closing_fd(os.pidfd_open(pid)) as fd:
            if self._stands_for_itself(pid) and start_time in {0, start_of(pid)}:
                await wait_readable(fd)
        # Until the migration has finished, the dead copy of a process would pass for its zombie.
        await self._locator.locate(pid, Transit.LEAVING | Transit.FROZEN)

    def _stands_for_itself(self, pid: int) -> bool:
        return self._locator.is_ghost(pid) or not self._locator.only_holds_pid(pid)


def find_watchers(pid: int, processes: ProcessSet) -> Iterator[int]:
    """Yield the outsiders that have a native pidfd of `pid`."""
    ssid = os.getpid()
    for name, holders in processes.outside.items():
        if name.startswith(_NATIVE):
            found = {other for other, fd in holders if other != ssid and _pid_of(other, fd) == pid}
            yield from sorted(found)


def _unpack(handle: int) -> tuple[int, int]:
    """Return a handle's PID and start time."""
    return handle & ((1 << PID_BITS) - 1), handle >> PID_BITS & MAX_START_TIME


def _is_device(thread: int, fd: int) -> bool:
    try:
        return os.readlink(f"/proc/{thread}/fd/{fd}") == PATH
    except OSError:
        return False


def _pid_of(thread: int, fd: int) -> int:
    """Return the PID of a pidfd of `thread`; 0 if the descriptor refers to no existing process."""
    try:
        text = read_record(f"/proc/{thread}/fdinfo/{fd}")
    except OSError:
        return 0
    fields = dict(line.partition(":")[::2] for line in text.splitlines())
    return max(0, int(fields.get("Pid", "0")))
