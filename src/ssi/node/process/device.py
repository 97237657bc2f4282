# SPDX-License-Identifier: GPL-2.0-or-later
"""/dev/ssi: the remote device, whose descriptors stand for a ghost's descriptors on another node.

The raw protocol of CUSE, a character device in user space: linux/fuse.h. The porter takes the
kernel's requests, and passes on the requests that ssid decides. Each request has its own task, so
a waiting request blocks no other. The porter repeats unanswered requests to the next ssid.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import dataclasses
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

from ssi.common.errors import SsiError
from ssi.node.base import faults, fuse
from ssi.node.base.fuse import DIRECT_IO, Op
from ssi.node.base.libc import syscall
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.socketnames import SIZE as NAME_SIZE
from ssi.node.base.socketnames import SocketName
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import wait_until
from ssi.node.porter.frames import MOST_IO, Kind
from ssi.node.porter.opened import handle_of, kind_of
from ssi.node.porter.porter import Porter
from ssi.node.userland.launcher import Launcher
from ssi.node.userland.rootfiles import read_name

logger = logging.getLogger(__name__)

CHANNEL = "/dev/cuse"
NAME = "ssi"
PATH = f"/dev/{NAME}"
KEY = "cuse"

ROOT_TYPE = "gfs2"
"""The file system whose FIFOs connect all nodes."""

MADE_S = 60.0

POLLED = Path("/run/ssi/polled")
"""A file for each descriptor that a process polls, named by the kernel's poll handle."""

PIDFD_GETFD = 438  # x86-64

SERVES = f"DEVNAME={NAME}\0FIFOS={ROOT_TYPE}\0FOREIGN=1\0QUEUES=1\0".encode()
"""The device's description for the kernel."""


WHOSE = 0x80085301
"""A private ioctl, for ssid alone, that returns a descriptor's handle."""

HERE = -1
"""In the place of a handle: the kernel's own pipe is to be opened."""


NAMES = {Op.RENAME, Op.UNLINK, Op.RMDIR, Op.TMPFILE, Op.SYNCFS}
"""Operations on names of message queues; SYNCFS names an inode instead
(image/kernel/patches/mqueue-elsewhere.patch)."""


UNRESTRICTED_IOCTL = 1
STREAM = 1 << 4
FIFO_HERE = 1 << 16
RETRY = 4
WATCHED = 1

VERSION = (7, 31)

_HANDLE = struct.Struct("=Q")
_OPEN = struct.Struct("=II")
_RELEASE = struct.Struct("=QIIQ")
_IO = struct.Struct("=QQIIQII")
_IOCTL = struct.Struct("=QIIQII")
_WORDS = struct.Struct("=qII")
"""The deadline and the priority of a call on a message queue."""

_CONTROLLED = struct.Struct("=iIII")
_PLACE = struct.Struct("=QQ")
_POLL = struct.Struct("=QQII")
_POLLED = struct.Struct("=II")
_INIT = struct.Struct("=IIIIIIII40x")
_ACCESS = struct.Struct("=II")


@dataclasses.dataclass(frozen=True, slots=True)
class Result:
    """A request's result: a number, negative for an error, and data."""

    value: int
    data: bytes = b""


@dataclasses.dataclass(frozen=True, slots=True)
class Wanted:
    """A request for a descriptor."""

    number: int
    """The request's number; a repeated request keeps its number."""
    handle: int
    thread: int
    """The calling thread."""
    nonblock: bool
    about: int = 0


Reopen = Callable[[int], Awaitable[int | None]]
"""Returns the handle for a thread that opens the device by name; None refuses the open."""


@dataclasses.dataclass(frozen=True, slots=True)
class _Request(fuse.Request):
    """A request that the porter has passed on, and the porter's flags for it."""

    about: int


_Reply = tuple[int, bytes]
"""A number, negative for an error, and the reply's payload."""


class Owner(Protocol):
    """The component that serves the handles of one kind."""

    async def read(self, wanted: Wanted, size: int) -> Result:
        """Read."""

    async def write(self, wanted: Wanted, data: bytes) -> Result:
        """Write."""

    async def control(
        self, wanted: Wanted, command: int, argument: int, data: bytes, returned: int
    ) -> Result:
        """Do an ioctl, which points to `data` and returns so many bytes, or has an argument."""

    async def poll(self, wanted: Wanted, events: int, notify: Callable[[], None] | None) -> Result:
        """Return which events there are; `notify` is to be called when there are some."""

    async def cancel(self, wanted: Wanted) -> None:
        """Interrupt a pending request."""

    def release(self, handle: int) -> None:
        """Record that one descriptor of this handle is closed."""


class Opener(Protocol):
    """A component that opens objects of other nodes."""

    async def cancel(self, wanted: Wanted) -> None:
        """Interrupt a pending request."""

    async def close(self, handle: int) -> None:
        """Close the handle after the close of its last descriptor."""


class FifoOwner(Opener, Protocol):
    """The component that opens FIFOs of the root (image/kernel/patches/cuse-foreign.patch)."""

    async def open(self, number: int, name: str, flags: int) -> int:
        """Return a handle, or HERE; raises OSError."""

    def end_pipe(self, number: int, name: str, opens: int) -> None:
        """Record that the kernel has freed a pipe that served `opens` opens."""


class DeviceOwner(Opener, Protocol):
    """The component that opens foreign devices (image/kernel/patches/cuse-foreign.patch)."""

    async def open(self, wanted: Wanted, place: int, flags: int) -> tuple[int, bool]:
        """Return a handle, and whether the device has no offsets; raises OSError."""


@dataclasses.dataclass(frozen=True, slots=True)
class QueueAnswer:
    """The answer to an open of a message queue: a handle and the queue's details, or HERE."""

    handle: int
    about: bytes = bytes(16)


class QueueOwner(Opener, Protocol):
    """The component that serves message queues that this kernel does not have."""

    async def open(self, wanted: Wanted, name: bytes, flags: int) -> QueueAnswer:
        """Open a queue; raises OSError."""

    async def end_making(self, name: bytes) -> None:
        """Record that the creation of a queue here has succeeded or failed."""

    async def end_name(self, name: bytes) -> None:
        """Record that a queue of this kernel has been removed."""

    async def replicate_change(self, inode: int) -> None:
        """Return when other nodes know the current state of a queue of this kernel."""

    async def unlink(self, wanted: Wanted, name: bytes) -> None:
        """Remove another node's queue; raises OSError."""

    async def notify(self, wanted: Wanted, event: bytes | None) -> int:
        """Have the caller notified of the next message, or (None) no longer; return the result."""

    async def settle(self, number: int) -> None:
        """Record that the kernel has the answer to a request."""


@dataclasses.dataclass(frozen=True, slots=True)
class Sought:
    """A Unix socket that a process looks for, and that this kernel does not have."""

    number: int
    """The request's number."""
    thread: int
    """The calling thread."""
    inode: int
    file: bytes
    """The kernel's file handle of the socket's file."""
    kind: int
    """SOCK_STREAM and so on."""
    nonblock: bool
    own: SocketName
    """The name of the caller's own socket."""
    interrupted: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Set when the caller has received a signal."""


FindSocket = Callable[[Sought], Awaitable[int]]
"""Returns the number of a local socket that stands for the sought socket; raises OSError.
image/kernel/patches/unix-elsewhere.patch"""


def get_descriptor(process: int, fd: int) -> int:
    """Return a duplicate of another process's descriptor; raises OSError."""
    return syscall(PIDFD_GETFD, process, fd, 0)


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


IsRunElsewhere = Callable[[str], Awaitable[bool]]
"""Tells whether another node runs a program from a file of the root, given the name that the nodes
have for the file. image/kernel/patches/exec-elsewhere.patch"""


async def _describe(_: _Request) -> _Reply:
    return 0, _INIT.pack(*VERSION, 0, UNRESTRICTED_IOCTL, MOST_IO, MOST_IO, 0, 0) + SERVES


def _pack_opened(handle: int) -> bytes:
    """Return the reply to the open of a FIFO or a queue, which may be HERE."""
    return fuse.pack_open(0, FIFO_HERE) if handle == HERE else fuse.pack_open(handle, DIRECT_IO)


class Device:
    """The device of this node."""

    def __init__(self, porter: Porter) -> None:
        self.porter = porter
        porter.on_request = self._on_frame
        porter.on_lost.append(self._lose_porter)
        self.owners: dict[Kind, Owner] = {}
        self._openers: dict[Kind, Opener] = {}
        self.on_answered: list[Callable[[int], Awaitable[None]]] = []
        """Callbacks for when the kernel has a request's answer, and will not repeat the request."""
        self._reopen: Reopen | None = None
        self._fifos: FifoOwner | None = None
        self._foreign: DeviceOwner | None = None
        self._find_socket: FindSocket | None = None
        self._queues: QueueOwner | None = None
        self._is_run_elsewhere: IsRunElsewhere | None = None
        self._finding: dict[int, Sought] = {}
        self._fd = -1
        self._opening: dict[int, int] = {}
        """The handle for which each thread of ssid is opening the device."""
        self._under_way: dict[int, Wanted] = {}
        self._polled: dict[int, set[int]] = {}
        """The kernel's poll handles that wait for events, by handle."""
        self._tasks = Tasks()
        self._early: collections.deque[tuple[bytes, int]] = collections.deque()
        """Requests that the daemon before this one has left."""
        self._is_ready = False
        """All owners are known, and no request waits in `_early`."""
        self._handlers: dict[int, Callable[[_Request], Awaitable[_Reply]]] = {
            Op.CUSE_INIT: _describe, Op.OPEN: self._open, Op.RELEASE: self._release,
            Op.READ: self._transfer, Op.WRITE: self._transfer, Op.IOCTL: self._control,
            Op.POLL: self._poll, Op.ACCESS: self._check_program, Op.BMAP: self._serve_socket,
            **dict.fromkeys(NAMES, self._serve_name),
        }  # fmt: skip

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
            # The request's task must start before ssid takes the request's interrupt.
            await asyncio.sleep(0)
        self._is_ready = True
        self.porter.give_channel(fd)
        if not await wait_until(Path(PATH).exists, timeout_s=MADE_S):
            raise SsiError(f"there is no {PATH}")
        self._wake_all()
        # ssid checks permission at each open.
        Path(PATH).chmod(0o666)

    def close(self) -> None:
        """Give up the channel: once the porter has ended too, all pending requests fail."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
            self.porter.give_channel(-1)

    def serve_fifos(self, owner: FifoOwner) -> None:
        """Have `owner` asked about the FIFOs of the root."""
        self._fifos = self._openers[Kind.FIFO] = owner

    def serve_foreign(self, owner: DeviceOwner) -> None:
        """Have `owner` serve the devices of other nodes."""
        self._foreign = self._openers[Kind.DEVICE] = owner

    def serve_queues(self, owner: QueueOwner) -> None:
        """Have `owner` asked about message queues of other nodes."""
        self._queues = self._openers[Kind.QUEUE] = owner
        self.on_answered.append(owner.settle)

    def serve_sockets(self, find: FindSocket) -> None:
        """Have `find` asked for Unix sockets of the root that this kernel does not have."""
        self._find_socket = find

    def serve_programs(self, is_run_elsewhere: IsRunElsewhere) -> None:
        """Have `is_run_elsewhere` asked about files that are opened for writing."""
        self._is_run_elsewhere = is_run_elsewhere

    def _wake_all(self) -> None:
        """Wake the processes whose events the previous ssid watched for, so they poll again."""
        POLLED.mkdir(mode=0o700, exist_ok=True)
        for path in POLLED.iterdir():
            path.unlink()
            self._notify(int(path.name))

    async def open(self, handle: int, flags: int) -> int:
        """Return a descriptor of the device for `handle`; raises OSError."""
        return await asyncio.to_thread(self.open_here, handle, flags)

    def open_here(self, handle: int, flags: int) -> int:
        """Open the device; do not call from the event loop's thread, which answers the kernel."""
        thread = threading.current_thread().native_id
        assert thread
        # ssid recognises its own request by the thread.
        self._opening[thread] = handle
        try:
            return os.open(PATH, flags | os.O_CLOEXEC | os.O_NOCTTY)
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
        request = _Request(unique, op, node, uid, thread, packet[fuse.HEAD.size :], about)
        if op == Op.INTERRUPT:
            self._interrupt(request.interrupted)
        else:
            self._tasks.start(self._attend(request))

    def _lose_porter(self) -> None:
        """Drop the pending requests: the kernel repeats them to the next porter."""
        self._early.clear()
        self._tasks.cancel()

    def _interrupt(self, unique: int) -> None:
        if sought := self._finding.get(unique):
            sought.interrupted.set()
        if wanted := self._under_way.get(unique):
            kind = kind_of(wanted.handle)
            self._tasks.spawn((self._openers.get(kind) or self.owners[kind]).cancel(wanted))

    async def _attend(self, request: _Request) -> None:
        handler, unique = self._handlers.get(request.op), request.unique
        try:
            value, data = await handler(request) if handler else (-errno.ENOSYS, b"")
        except OSError as error:
            value, data = -(error.errno or errno.EIO), b""
        except Exception:
            logger.exception("%s: operation %d", PATH, request.op)
            value, data = -errno.EIO, b""
        finally:
            self._under_way.pop(unique, None)
        # The kernel restarts a read or write that a signal interrupted, or returns EINTR.
        if value == -errno.EINTR:
            value = -fuse.ERESTARTSYS
        self.porter.reply(
            unique, fuse.pack_reply(unique, b"" if value < 0 else data, max(0, -value))
        )
        for tell in self.on_answered:
            await tell(request.number)

    def _want(self, request: _Request, handle: int, flags: int = 0, about: int = 0) -> Wanted:
        """Return a request as its owner sees it; from now on an interrupt reaches the owner."""
        wanted = Wanted(request.number, handle, request.pid, bool(flags & os.O_NONBLOCK), about)
        self._under_way[request.unique] = wanted
        return wanted

    async def _open(self, request: _Request) -> _Reply:
        if request.node:
            is_device = len(request.payload) == _OPEN.size
            return await (self._open_foreign if is_device else self._open_fifo)(request)
        handle = self._opening.get(request.pid)
        if handle is not None:
            faults.hit("device-opening")
        if handle is None and self._reopen:
            handle = await self._reopen(request.pid)
        if handle is None:
            return -errno.ENXIO, b""
        return 0, fuse.pack_open(handle, DIRECT_IO)

    async def _open_fifo(self, request: _Request) -> _Reply:
        assert self._fifos
        flags, _ = _OPEN.unpack_from(request.payload)
        self._want(request, handle_of(Kind.FIFO, 0), flags)
        name = read_name(request.payload[_OPEN.size :])
        return 0, _pack_opened(await self._fifos.open(request.number, name, flags))

    async def _open_foreign(self, request: _Request) -> _Reply:
        assert self._foreign
        flags, _ = _OPEN.unpack_from(request.payload)
        wanted = self._want(request, handle_of(Kind.DEVICE, 0), flags)
        handle, streams = await self._foreign.open(wanted, request.node, flags)
        return 0, fuse.pack_open(handle, DIRECT_IO | (STREAM if streams else 0))

    async def _release(self, request: _Request) -> _Reply:
        handle, opens, _, _ = _RELEASE.unpack_from(request.payload)
        if request.node and not handle:
            assert self._fifos
            self._fifos.end_pipe(request.number, read_name(request.payload[_RELEASE.size :]), opens)
            return 0, b""
        self._forget_polled(handle)
        if (kind := kind_of(handle)) in {Kind.QUEUE, Kind.DEVICE}:
            await self._openers[kind].close(handle)
        elif request.node:
            await self._openers[Kind.FIFO].close(handle)
        else:
            self.owners[kind].release(handle)
        return 0, b""

    async def _serve_name(self, request: _Request) -> _Reply:
        assert self._queues
        wanted = self._want(request, handle_of(Kind.QUEUE, 0))
        name = request.payload.removesuffix(b"\0")
        match request.op:
            case Op.TMPFILE:
                flags, _ = _OPEN.unpack_from(request.payload)
                answer = await self._queues.open(wanted, name[_OPEN.size :], flags)
                return 0, _pack_opened(answer.handle) + answer.about
            case Op.RENAME:
                await self._queues.end_making(name)
            case Op.RMDIR:
                await self._queues.end_name(name)
            case Op.SYNCFS:
                await self._queues.replicate_change(*_HANDLE.unpack(request.payload))
            case _:
                await self._queues.unlink(wanted, name)
        return 0, b""

    async def _check_program(self, request: _Request) -> _Reply:
        name = read_name(request.payload[_ACCESS.size :])
        busy = self._is_run_elsewhere and await self._is_run_elsewhere(name)
        return -errno.ETXTBSY if busy else 0, b""

    async def _serve_socket(self, request: _Request) -> _Reply:
        assert self._find_socket
        payload = request.payload
        flags, kind = _OPEN.unpack_from(payload)
        file, own = payload[_OPEN.size : -NAME_SIZE], SocketName.unpack(payload[-NAME_SIZE:])
        nonblock = bool(flags & os.O_NONBLOCK)
        sought = Sought(request.number, request.pid, request.node, file, kind, nonblock, own)
        self._finding[request.unique] = sought
        try:
            return 0, fuse.pack_open(await self._find_socket(sought))
        finally:
            del self._finding[request.unique]

    def _remember_polled(self, handle: int, kernel_handle: int) -> None:
        if kernel_handle not in (polled := self._polled.setdefault(handle, set())):
            polled.add(kernel_handle)
            (POLLED / str(kernel_handle)).touch()

    def _forget_polled(self, handle: int) -> None:
        for kernel_handle in self._polled.pop(handle, ()):
            (POLLED / str(kernel_handle)).unlink(missing_ok=True)

    def _owner_of(self, handle: int) -> Owner:
        return self.owners[kind_of(handle)]

    async def _transfer(self, request: _Request) -> _Reply:
        handle, _, size, _, _, flags, _ = _IO.unpack_from(request.payload)
        wanted, owner = self._want(request, handle, flags, request.about), self._owner_of(handle)
        if request.op == Op.READ:
            result = await owner.read(wanted, size)
            return result.value, result.data
        result = await owner.write(wanted, request.payload[_IO.size : _IO.size + size])
        return result.value, fuse.pack_written(max(0, result.value))

    async def _poll(self, request: _Request) -> _Reply:
        handle, kernel_handle, flags, events = _POLL.unpack_from(request.payload)
        wanted = self._want(request, handle, os.O_NONBLOCK)
        notify = None
        if flags & WATCHED:
            self._remember_polled(handle, kernel_handle)
            notify = functools.partial(self._notify, kernel_handle)
        result = await self._owner_of(handle).poll(wanted, events, notify)
        return result.value, _POLLED.pack(max(0, result.value), 0)

    async def _control(self, request: _Request) -> _Reply:
        handle, _, command, argument, given, returned = _IOCTL.unpack_from(request.payload)
        data = request.payload[_IOCTL.size : _IOCTL.size + given]
        if kind_of(handle) is Kind.QUEUE:
            assert self._queues
            event = data[_WORDS.size :] if argument else None
            value = await self._queues.notify(self._want(request, handle), event)
            return min(0, value), _CONTROLLED.pack(0, 0, 0, 0)
        if command == WHOSE and Path(f"/proc/self/task/{request.pid}").exists():
            return self._return_handle(handle, argument, returned)
        wanted = self._want(request, handle)
        result = await self._owner_of(handle).control(wanted, command, argument, data, returned)
        return result.value, _CONTROLLED.pack(result.value, 0, 0, 0) + result.data[:returned]

    def _return_handle(self, handle: int, argument: int, returned: int) -> _Reply:
        if returned != _HANDLE.size:
            return 0, _CONTROLLED.pack(0, RETRY, 0, 1) + _PLACE.pack(argument, _HANDLE.size)
        return 0, _CONTROLLED.pack(0, 0, 0, 0) + _HANDLE.pack(handle)

    def _notify(self, kernel_handle: int) -> None:
        """Announce events to the kernel, which then polls for them."""
        with contextlib.suppress(OSError):
            os.write(self._fd, fuse.pack_notice(fuse.NOTIFY_POLL, _HANDLE.pack(kernel_handle)))
