# SPDX-License-Identifier: GPL-2.0-or-later
"""The operations on a ghost's descriptors that the I/O proxy cannot do alone, mainly job control.

A shell that is a body gives its terminal to local groups, which the terminal's node does not know.
On that node, the terminal stays with the body's group, while the local ssid tracks the foreground
group.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import functools
import os
import re
import signal
import struct
from collections.abc import Awaitable, Callable

from ssi.common.errors import NodeLost
from ssi.node.base.caller import read_caller, read_memory
from ssi.node.base.smallfiles import read_record
from ssi.node.base.surviving import surviving
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.rpc import FOREVER_S, Rpc
from ssi.node.ioproxy.frames import About, Flag, Frame, ObjectKind, ObjectOperation, Type, end_of
from ssi.node.process.files.device import Device, DeviceCall, Owner, Result
from ssi.node.process.lifecycle.body import Body, on_lend
from ssi.node.process.lifecycle.messages import OrderGhost
from ssi.node.process.lifecycle.orders import BACKGROUND, GhostOrder, OrderFlag
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.local.jobcontrol import has_members, parent_of, refuses, session_of, stop_for
from ssi.node.process.table.location import Locator

TIOCGPGRP = 0x540F
TIOCSPGRP = 0x5410
OR_OWN = b"own\0"
"""A suffix for a group ID that may exist only on the body's node.

If the ghost knows no such group, it gives the terminal to its own group.
"""

MAX_READ = 64 * 1024
"""The most bytes that ssid reads for a caller in one call."""

AGAIN = 1 << 56
"""A bit set in the number of a call that ssid makes for a request."""

ANSWERED_BATCH = 64
"""The number of replies after which ssid checks that the I/O proxy has read them."""

TERMINAL = "/dev/tty"
STANDARD = ("stdin", "stdout", "stderr")
DESCRIPTOR = re.compile(
    r"/dev/(?P<name>stdin|stdout|stderr)|/(?:dev|proc/(?:self|thread-self|\d+))/fd/(?P<fd>\d{1,6})"
)
MAX_PATH = PAGE = 4096
TIMEOUT_S = 5.0
OPENS = {2: 0, 85: 0, 257: 1, 437: 1}
"""Which argument is the path: open, creat, openat, openat2 of x86-64."""

_PID = struct.Struct("=i")


def find_opened(thread: int) -> str | None:
    """Return the path that a thread is opening: empty if none, None while it still runs."""
    try:
        number, *words = read_record(f"/proc/{thread}/syscall").split()
        if number == "running":
            return None
        address = int(words[OPENS[int(number)]], 16)
        # Stop at the end of the page: the next page may not be mapped.
        size = min(MAX_PATH, PAGE - address % PAGE)
        data = read_memory(thread, address, size)
        if b"\0" not in data:
            data += read_memory(thread, address + size, PAGE)
        return os.fsdecode(data.partition(b"\0")[0])
    except (OSError, ValueError, KeyError, IndexError):
        return ""


async def _wait_opened(thread: int) -> str:
    """Return the path that a thread is opening, which /proc shows only while it sleeps."""
    path: str | None = None

    def sleeps() -> bool:
        nonlocal path
        path = find_opened(thread)
        return path is not None

    await wait_until(sleeps, timeout_s=TIMEOUT_S)
    return path or ""


class RemoteFiles(Owner):
    """Serves the handles of ghosts' descriptors. A poll arrives here only if no ghost is left."""

    def __init__(self, rpc: Rpc, locator: Locator, device: Device) -> None:
        self._io_proxy = device.io_proxy
        self._rpc = rpc
        self._locator = locator
        self._bodies = locator.bodies
        self._device = device
        device.owners[ObjectKind.FILE] = self
        self._parent_proxies = locator.parent_proxies
        self._answered: set[int] = set()
        """The requests whose replies ssid has sent to the current I/O proxy."""
        device.on_answered.append(self._on_answered)
        self._io_proxy.on_lost.append(self._answered.clear)

    def _stop(self, wanted: DeviceCall, number: signal.Signals) -> int:
        if wanted.about & About.OF_GHOST:
            return errno.EREMOTEIO
        return stop_for(wanted.thread, number, self._parent_proxies.pids)

    def _lacks_terminal(self, wanted: DeviceCall) -> bool:
        """Return whether the body has given its terminal to another group than the caller's."""
        body, _ = self._bodies.of(wanted.handle)
        if not body.now.foreground:
            return False
        with contextlib.suppress(ProcessLookupError):
            return os.getpgid(wanted.thread) != body.now.foreground
        return False

    # -- requests that the I/O proxy forwards ----------------------------------------------------

    async def read(self, wanted: DeviceCall, size: int) -> Result:
        """Read the descriptor, or stop the caller if another group has the terminal."""
        if wanted.about & About.IN_BACKGROUND or self._lacks_terminal(wanted):
            return Result(-self._stop(wanted, signal.SIGTTIN))
        answer = await self._do(
            wanted,
            Frame(Type.CALL, ObjectKind.FILE, ObjectOperation.READ, value=min(size, MAX_READ)),
        )
        if answer.value == BACKGROUND:
            return Result(-self._stop(wanted, signal.SIGTTIN))
        return answer

    async def write(self, wanted: DeviceCall, data: bytes) -> Result:
        """Write to a terminal that another group has, unless SIGTTOU stops the caller."""
        if error := self._stop(wanted, signal.SIGTTOU):
            return Result(-error)
        call = Frame(Type.CALL, ObjectKind.FILE, ObjectOperation.WRITE, Flag.FORCE, data=data)
        return await self._do(wanted, call)

    async def _do(self, wanted: DeviceCall, call: Frame) -> Result:
        body, fd = self._bodies.of(wanted.handle)
        owner, end = self._io_proxy.owner(body.now.home), end_of(body.now.id, fd)
        flags = call.flags | (Flag.NONBLOCK if wanted.nonblock else 0)
        call = dataclasses.replace(call, end=end, flags=flags)
        answer = await self._io_proxy.ask(owner, call, wanted.number | AGAIN)
        return Result(answer.result, answer.data)

    async def cancel(self, wanted: DeviceCall) -> None:
        """Interrupt a pending request."""
        with surviving("cancel a remote call", errno.EIO):  # no ghost is left
            owner = self._io_proxy.owner(self._bodies.of(wanted.handle)[0].now.home)
            self._io_proxy.cancel_there(owner, ObjectKind.FILE, wanted.number | AGAIN)

    # -- calls that the ghost makes, as a member of its terminal's session -----------------------

    async def _order(
        self,
        handle: int,
        order: GhostOrder,
        value: int = 0,
        size: int = 0,
        data: bytes = b"",
        flags: int = 0,
    ) -> Result:
        """Send the ghost a request; raises OSError when no ghost is left."""
        body, fd = self._bodies.of(handle)
        request = OrderGhost(body.now.id, order, fd, value, size, flags, data)
        try:
            return Result(*await self._rpc.ask(body.now.home, request, timeout_s=FOREVER_S))
        except NodeLost as error:
            raise OSError(errno.EIO, str(error)) from error

    async def control(
        self, wanted: DeviceCall, command: int, argument: int, data: bytes, returned: int
    ) -> Result:
        """Do an ioctl."""
        body, _ = self._bodies.of(wanted.handle)
        order = GhostOrder.IOCTL if data or returned else GhostOrder.IOCTL_VALUE
        size = returned if order is GhostOrder.IOCTL else argument & 0xFFFFFFFF
        send = functools.partial(self._order, wanted.handle, order, command, size)
        if returned:
            result = await send(data)
            if command == TIOCGPGRP and result.value >= 0 and body.now.foreground:
                return dataclasses.replace(result, data=_PID.pack(body.now.foreground))
            return result
        lends = command == TIOCSPGRP and has_members(*_PID.unpack(data))
        result = await self._set(wanted, functools.partial(send, data + OR_OWN if lends else data))
        if lends and result.value == 0:
            self._bodies.apply(body, on_lend, _PID.unpack(data)[0])
        return result

    async def _set(self, wanted: DeviceCall, send: Callable[[int], Awaitable[Result]]) -> Result:
        """Execute an ioctl that stops a caller in the background.

        ssid checks the foreground group of a local shell. The ghost checks that of the whole job on
        the home node.
        """
        if self._lacks_terminal(wanted) and (error := self._stop(wanted, signal.SIGTTOU)):
            return Result(-error)
        flags = 0 if refuses(wanted.thread, signal.SIGTTOU) else int(OrderFlag.SETS)
        result = await send(flags)
        if result.value != BACKGROUND:
            return result
        if error := self._stop(wanted, signal.SIGTTOU):
            return Result(-error)
        return await send(0)

    # -- opening -----------------------------------------------------------------------------------

    async def reopen(self, thread: int, request_number: int) -> int | None:
        """Return the handle for a thread that opens the device by name.

        The name means the thread's terminal, or one of its descriptors, as /dev/stdout does.
        """
        path = await _wait_opened(thread)
        if path == TERMINAL:
            return await self._open_terminal(thread)
        match = DESCRIPTOR.fullmatch(path)
        if not match:
            return None
        fd = STANDARD.index(match["name"]) if match["name"] else int(match["fd"])
        handle = await self._device.find_handle(read_caller(thread).pid, fd)
        self._bodies.count(handle, request_number)
        return handle

    async def _open_terminal(self, thread: int) -> int | None:
        body = await self._find_above(read_caller(thread).pid)
        if body is None or not body.now.tty:
            return None
        result = await self._order(self._bodies.handle_of(body, 0), GhostOrder.TERMINAL)
        if result.value < 0:
            return None
        handle = self._bodies.handle_of(body, result.value)
        self._bodies.count(handle)
        return handle

    async def _find_above(self, pid: int) -> Cell[Body] | None:
        """Return the body that is process `pid`, or is its ancestor in the same session."""
        session = session_of(pid)
        line = []
        while pid and session_of(pid) == session:
            line.append(pid)
            pid = parent_of(pid)
        return await self._locator.find_started(line)

    def release(self, handle: int, request_number: int) -> None:
        """Record that one descriptor of this handle is closed."""
        self._bodies.release(handle, request_number)

    async def _on_answered(self, request_number: int) -> None:
        """Let the bodies forget a batch of requests, once the I/O proxy has read the replies.

        If the I/O proxy dies, the device cancels this call, and the bodies keep the numbers.
        """
        self._answered.add(request_number)
        if len(self._answered) < ANSWERED_BATCH:
            return
        batch = self._answered.copy()
        self._answered.clear()
        await self._io_proxy.settle()
        self._bodies.forget_requests(batch)
