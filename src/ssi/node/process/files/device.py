# SPDX-License-Identifier: GPL-2.0-or-later
"""The remote device, /dev/ssi, whose descriptors represent objects on other nodes.

This module speaks the raw CUSE protocol (linux/fuse.h). The I/O proxy reads the kernel's requests,
and forwards those that need a decision to ssid. Each request has its own task, so a waiting request
blocks no other. The I/O proxy repeats unanswered requests to the next ssid.

The patched kernel also sends its requests about remote FIFOs, devices, message queues, sockets and
programs here. The component for each kind of object decodes and answers its own requests.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import errno
import fcntl
import functools
import logging
import os
import socket
import struct
import threading
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Protocol

from ssi.common import uapi
from ssi.common.errors import SsiError
from ssi.common.wire import Value
from ssi.node.base import faults, features, fuse
from ssi.node.base.fuse import DIRECT_IO, Op
from ssi.node.base.fusechannel import Answer
from ssi.node.base.libc import syscall
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.surviving import surviving
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import wait_until
from ssi.node.ioproxy.frames import MOST_IO, ObjectKind
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.ioproxy.opened import kind_of
from ssi.node.process.files.pipes import Pipe, show_as
from ssi.node.userland.launcher import Launcher

logger = logging.getLogger(__name__)

CHANNEL = "/dev/cuse"
NAME = "ssi"
PATH = f"/dev/{NAME}"
KEY = "cuse"

ROOT_TYPE = "gfs2"
"""The type of file system whose FIFOs work across nodes."""

MADE_S = 60.0

POLLED = Path("/run/ssi/polled")
"""A file for each descriptor that a process polls, named by the kernel's poll handle."""

SYS_PIDFD_GETFD = 438  # x86-64

SERVES = f"DEVNAME={NAME}\0FIFOS={ROOT_TYPE}\0FOREIGN=1\0QUEUES=1\0".encode()
"""The device's description for the kernel."""

WHOSE = 0x80085301
"""A private ioctl, for ssid alone, that returns a descriptor's handle."""

OPENED_HERE = fuse.pack_open(0, uapi.FOPEN_HERE)
"""The reply to an open for which the kernel is to use its own pipe or queue."""

NAMES = {Op.MQ_OPEN, Op.MQ_MADE, Op.MQ_UNLINK, Op.MQ_UNLINKED, Op.MQ_CHANGED}
"""The requests about message queues that have no descriptor."""

CUSE_UNRESTRICTED_IOCTL = 1
FUSE_IOCTL_RETRY = 4
FUSE_POLL_SCHEDULE_NOTIFY = 1

VERSION = (7, 31)

OPEN = struct.Struct("=II")
RELEASE = struct.Struct("=QIIQ")
IOCTL = struct.Struct("=QIIQII")
CONTROLLED = struct.Struct("=iIII")
_HANDLE = struct.Struct("=Q")
_IO = struct.Struct("=QQIIQII")
_PLACE = struct.Struct("=QQ")
_POLL = struct.Struct("=QQII")
_POLLED = struct.Struct("=II")
_INIT = struct.Struct("=IIIIIIII40x")


class Result(Value):
    """A request's result: a number, negative for an error, and data."""

    value: int
    data: bytes = b""

    def check(self) -> Result:
        """Return this result, or raise its error as OSError."""
        if self.value < 0:
            raise OSError(-self.value, os.strerror(-self.value))
        return self


class DeviceCall(Value):
    """A system call on a descriptor of the remote device."""

    number: int
    """The request's number; a repeated request keeps its number."""
    handle: int
    thread: int
    """The calling thread."""
    nonblock: bool
    about: int = 0


Notify = Callable[[], None]
"""A callback for when a polled descriptor has events."""

Reopen = Callable[[int, int], Awaitable[int | None]]
"""Takes the thread and the request number of an open by name; returns a handle, or None."""


class _PassedRequest(fuse.FuseRequest):
    """A request that the I/O proxy has forwarded, with the I/O proxy's flags for it."""

    about: int


class Owner:
    """The base of components that serve one kind of handle. By default, each operation fails."""

    async def read(self, _wanted: DeviceCall, _size: int, /) -> Result:
        """Read."""
        return Result(-errno.EINVAL)

    async def write(self, _wanted: DeviceCall, _data: bytes, /) -> Result:
        """Write."""
        return Result(-errno.EINVAL)

    async def control(
        self, _wanted: DeviceCall, _command: int, _argument: int, _data: bytes, _returned: int, /
    ) -> Result:
        """Execute an ioctl that has an integer argument, or input data and an output size."""
        return Result(-errno.ENOTTY)

    async def poll(self, _wanted: DeviceCall, _events: int, _notify: Notify | None, /) -> Result:
        """Return the events that are ready."""
        return Result(-errno.EIO)

    async def cancel(self, wanted: DeviceCall) -> None:
        """Interrupt a pending request."""

    def release(self, handle: int, request_number: int, /) -> None:
        """Record that a request of the kernel has closed one descriptor of this handle."""


class Opener(Protocol):
    """A component that opens and closes remote objects. The I/O proxy handles all other calls."""

    answer: Answer

    async def cancel(self, number: int) -> None:
        """Interrupt a pending request."""


def get_descriptor(process: int, fd: int) -> int:
    """Return a duplicate of another process's descriptor; raises OSError."""
    return syscall(SYS_PIDFD_GETFD, process, fd, 0)


@contextlib.contextmanager
def duplicated(pid: int, fd: int) -> Iterator[int]:
    """Yield a duplicate of a descriptor of process `pid`; raises OSError."""
    with closing_fd(os.pidfd_open(pid)) as process:
        mine = get_descriptor(process, fd)
    with closing_fd(mine):
        yield mine


@contextlib.contextmanager
def duplicated_socket(pid: int, fd: int) -> Iterator[socket.socket]:
    """Yield a duplicate of a socket of process `pid`; raises OSError."""
    with duplicated(pid, fd) as mine:
        one = socket.socket(fileno=mine)
        try:
            yield one
        finally:
            one.detach()


async def _describe(_: _PassedRequest) -> bytes:
    return _INIT.pack(*VERSION, 0, CUSE_UNRESTRICTED_IOCTL, MOST_IO, MOST_IO, 0, 0) + SERVES


class Device:
    """This node's remote device. It dispatches each request to an `Owner` or an `Opener`."""

    def __init__(self, io_proxy: IoProxy) -> None:
        self.io_proxy = io_proxy
        io_proxy.on_request = self._on_frame
        io_proxy.on_lost.append(self._lose_io_proxy)
        self.owners: dict[ObjectKind, Owner] = {}
        self.openers: dict[ObjectKind, Opener] = {}
        self.on_answered: list[Callable[[int], Awaitable[None]]] = []
        """Callbacks for when ssid has sent the reply to a request to the I/O proxy."""
        self._reopen: Reopen | None = None
        self._fd = -1
        self._opening: dict[int, int] = {}
        """The handle for which each thread of ssid is opening the device."""
        self.on_interrupt: dict[int, Callable[[], object]] = {}
        """The callback for a signal to the caller of a pending request, by its `unique`."""
        self._polled: dict[int, set[int]] = {}
        """The kernel's poll handles that wait for events, by handle."""
        self._tasks = Tasks()
        self._early: collections.deque[tuple[bytes, int]] = collections.deque()
        """The requests that arrived before `start`, such as those left by the previous ssid."""
        self._is_ready = False
        """Whether all owners are registered and `_early` is empty."""
        self.handlers: dict[int, Callable[[_PassedRequest], Awaitable[bytes]]] = {
            Op.CUSE_INIT: _describe,
            Op.OPEN: self._open,
            Op.RELEASE: self._release,
            Op.READ: self._transfer,
            Op.WRITE: self._transfer,
            Op.IOCTL: self._control,
            Op.POLL: self._poll,
            **dict.fromkeys(NAMES, functools.partial(self._pass_on, ObjectKind.QUEUE)),
        }
        """By operation: a function that returns the reply's payload, or raises OSError."""

    async def start(self, launcher: Launcher, reopen: Reopen) -> None:
        """Create the device, or take over the previous ssid's; all owners must be registered."""
        self._reopen = reopen
        fd = launcher.kept.pop(KEY, None)
        if fd is None:
            fd = os.open(CHANNEL, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
            launcher.keep(KEY, fd)
        self._fd = fd
        while self._early:
            self._take(*self._early.popleft())
            # The request's task must start before ssid handles the request's interrupt.
            await asyncio.sleep(0)
        self._is_ready = True
        self.io_proxy.give_channel(fd)
        if not await wait_until(Path(PATH).exists, timeout_s=MADE_S):
            raise SsiError(f"there is no {PATH}")
        self._wake_all()
        # ssid checks permission at each open.
        Path(PATH).chmod(0o666)

    def close(self) -> None:
        """Close the CUSE channel. Once the I/O proxy has exited too, all pending requests fail."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
            self.io_proxy.give_channel(-1)

    def _wake_all(self) -> None:
        """Wake the processes whose events the previous ssid watched for, so they poll again."""
        POLLED.mkdir(mode=0o700, exist_ok=True)
        for path in POLLED.iterdir():
            path.unlink()
            self._notify(int(path.name))

    async def open(self, handle: int, flags: int, pipe: Pipe | None = None) -> int:
        """Return a descriptor of the device for `handle`; raises OSError."""
        return await asyncio.to_thread(self.open_here, handle, flags, pipe)

    def open_here(self, handle: int, flags: int, pipe: Pipe | None = None) -> int:
        """Open the device; do not call from the event loop's thread, which answers the kernel."""
        thread = threading.current_thread().native_id
        assert thread
        # ssid recognises its own request by the thread.
        self._opening[thread] = handle
        try:
            return show_as(os.open(PATH, flags | os.O_CLOEXEC | os.O_NOCTTY), pipe)
        finally:
            self._opening.pop(thread, None)

    async def find_handle(self, pid: int, fd: int) -> int:
        """Return the handle of a process's descriptor of the device; raises OSError."""

        def find_it() -> int:
            with duplicated(pid, fd) as mine:
                if os.readlink(f"/proc/self/fd/{mine}") != PATH:
                    raise OSError(errno.ENXIO, "not a descriptor of the remote device")
                (handle,) = _HANDLE.unpack(fcntl.ioctl(mine, WHOSE, bytes(_HANDLE.size)))
                return int(handle)

        return await asyncio.get_running_loop().run_in_executor(None, find_it)

    def _on_frame(self, packet: bytes, value: int) -> None:
        if self._is_ready:
            self._take(packet, value)
        else:
            self._early.append((packet, value))

    def _take(self, packet: bytes, about: int) -> None:
        _, op, unique, node, uid, _, thread, _, _ = fuse.HEAD.unpack_from(packet)
        op = features.identify_kernel().opcodes.get(op, op)
        request = _PassedRequest(unique, op, node, uid, thread, packet[fuse.HEAD.size :], about)
        if op != Op.INTERRUPT:
            self._tasks.start(self._attend(request))
        elif interrupt := self.on_interrupt.get(request.interrupted):
            interrupt()

    def _lose_io_proxy(self) -> None:
        """Drop the pending requests: the kernel repeats them to the next I/O proxy."""
        self._early.clear()
        self._tasks.cancel()

    async def _attend(self, request: _PassedRequest) -> None:
        handler, unique = self.handlers.get(request.op), request.unique
        try:
            payload, code = (await handler(request), 0) if handler else (b"", errno.ENOSYS)
        except OSError as error:
            payload, code = b"", error.errno or errno.EIO
        except Exception:
            logger.exception("%s: operation %d", PATH, request.op)
            payload, code = b"", errno.EIO
        finally:
            self.on_interrupt.pop(unique, None)
        # The kernel restarts a read or write that a signal interrupted, or returns EINTR.
        if code == errno.EINTR:
            code = fuse.ERESTARTSYS
        self.io_proxy.reply(unique, fuse.pack_reply(unique, payload, code))
        for tell in self.on_answered:
            await tell(request.number)

    def _want(
        self, request: _PassedRequest, handle: int, flags: int = 0, about: int = 0
    ) -> DeviceCall:
        """Convert a request for its owner, and forward later interrupts to that owner."""
        wanted = DeviceCall(request.number, handle, request.pid, bool(flags & os.O_NONBLOCK), about)
        owner = self._owner_of(handle)
        self.on_interrupt[request.unique] = lambda: self._tasks.spawn(owner.cancel(wanted))
        return wanted

    async def _pass_on(self, kind: ObjectKind, request: _PassedRequest) -> bytes:
        """Have an opener answer a request, and forward the request's interrupt to it."""
        opener = self.openers[kind]
        self.on_interrupt[request.unique] = lambda: self._tasks.spawn(opener.cancel(request.number))
        return await opener.answer(request)

    async def _open(self, request: _PassedRequest) -> bytes:
        if request.node:
            is_device = len(request.payload) == OPEN.size
            return await self._pass_on(ObjectKind.DEVICE if is_device else ObjectKind.FIFO, request)
        handle = self._opening.get(request.pid)
        if handle is not None:
            faults.hit("device-opening")
        if handle is None and self._reopen:
            handle = await self._reopen(request.pid, request.number)
        if handle is None:
            raise OSError(errno.ENXIO, "the name stands for no descriptor")
        return fuse.pack_open(handle, DIRECT_IO)

    async def _release(self, request: _PassedRequest) -> bytes:
        handle, _, _, _ = RELEASE.unpack_from(request.payload)
        self._forget_polled(handle)
        if (kind := kind_of(handle)) in {ObjectKind.QUEUE, ObjectKind.DEVICE}:
            return await self._pass_on(kind, request)
        if request.node:
            return await self._pass_on(ObjectKind.FIFO, request)
        self.owners[kind].release(handle, request.number)
        return b""

    def _remember_polled(self, handle: int, kernel_handle: int) -> None:
        if kernel_handle not in (polled := self._polled.setdefault(handle, set())):
            polled.add(kernel_handle)
            (POLLED / str(kernel_handle)).touch()

    def _forget_polled(self, handle: int) -> None:
        for kernel_handle in self._polled.pop(handle, ()):
            (POLLED / str(kernel_handle)).unlink(missing_ok=True)

    def _owner_of(self, handle: int) -> Owner:
        return self.owners[kind_of(handle)]

    async def _transfer(self, request: _PassedRequest) -> bytes:
        handle, _, size, _, _, flags, _ = _IO.unpack_from(request.payload)
        wanted, owner = self._want(request, handle, flags, request.about), self._owner_of(handle)
        if request.op == Op.READ:
            return (await owner.read(wanted, size)).check().data
        result = await owner.write(wanted, request.payload[_IO.size : _IO.size + size])
        return fuse.pack_written(result.check().value)

    async def _poll(self, request: _PassedRequest) -> bytes:
        handle, kernel_handle, flags, events = _POLL.unpack_from(request.payload)
        wanted = self._want(request, handle, os.O_NONBLOCK)
        notify = None
        if flags & FUSE_POLL_SCHEDULE_NOTIFY:
            self._remember_polled(handle, kernel_handle)
            notify = functools.partial(self._notify, kernel_handle)
        result = await self._owner_of(handle).poll(wanted, events, notify)
        return _POLLED.pack(result.check().value, 0)

    async def _control(self, request: _PassedRequest) -> bytes:
        handle, _, command, argument, given, returned = IOCTL.unpack_from(request.payload)
        data = request.payload[IOCTL.size : IOCTL.size + given]
        if kind_of(handle) is ObjectKind.QUEUE:
            return await self._pass_on(ObjectKind.QUEUE, request)
        if command == WHOSE and Path(f"/proc/self/task/{request.pid}").exists():
            return self._return_handle(handle, argument, returned)
        wanted = self._want(request, handle)
        result = await self._owner_of(handle).control(wanted, command, argument, data, returned)
        return CONTROLLED.pack(result.check().value, 0, 0, 0) + result.data[:returned]

    def _return_handle(self, handle: int, argument: int, returned: int) -> bytes:
        if returned != _HANDLE.size:
            return CONTROLLED.pack(0, FUSE_IOCTL_RETRY, 0, 1) + _PLACE.pack(argument, _HANDLE.size)
        return CONTROLLED.pack(0, 0, 0, 0) + _HANDLE.pack(handle)

    def _notify(self, kernel_handle: int) -> None:
        """Announce events to the kernel, which then polls for them."""
        # The channel or the polled file is closed.
        with surviving("announce a poll event", errno.ENODEV, errno.EBADF, errno.ENOENT):
            os.write(self._fd, fuse.pack_notice(fuse.NOTIFY_POLL, _HANDLE.pack(kernel_handle)))
