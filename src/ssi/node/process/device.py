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
import enum
import errno
import fcntl
import functools
import logging
import os
import struct
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, Protocol

from ssi.common.errors import SsiError
from ssi.node import faults
from ssi.node.launcher import Launcher
from ssi.node.libc import syscall
from ssi.node.porter.frames import KIND_SHIFT, MOST_IO, Kind
from ssi.node.porter.kept import kind_of
from ssi.node.porter.porter import Porter
from ssi.node.rootfiles import read_name
from ssi.node.socketnames import SIZE as NAME_SIZE
from ssi.node.socketnames import SocketName
from ssi.node.tasks import begin
from ssi.node.waiting import wait_until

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

ERESTARTSYS = 512
"""A driver's error for an interrupted read. The kernel returns EINTR, or restarts the call."""


class _Do(enum.IntEnum):
    """An operation on a descriptor."""

    RENAME = 12
    UNLINK = 10
    RMDIR = 11
    OPEN = 14
    ACCESS = 34
    READ = 15
    WRITE = 16
    RELEASE = 18
    TMPFILE = 51
    INTERRUPT = 36
    BMAP = 37
    IOCTL = 39
    POLL = 40
    SYNCFS = 50
    INIT = 4096


NAMES = {_Do.RENAME, _Do.UNLINK, _Do.RMDIR, _Do.TMPFILE, _Do.SYNCFS}
"""Operations on names of message queues; SYNCFS names an inode instead
(image/kernel/patches/mqueue-elsewhere.patch)."""

NOTIFY_POLL = 1
RESENT = 1 << 63

UNRESTRICTED_IOCTL = 1
DIRECT_IO = 1
STREAM = 1 << 4
FIFO_HERE = 1 << 16
RETRY = 4
WATCHED = 1

VERSION = (7, 31)

_HEAD = struct.Struct("=IIQQIIIHH")
_REPLY = struct.Struct("=IiQ")
_HANDLE = struct.Struct("=Q")
_OPEN = struct.Struct("=II")
_OPENED = struct.Struct("=QII")
_RELEASE = struct.Struct("=QIIQ")
_IO = struct.Struct("=QQIIQII")
_IOCTL = struct.Struct("=QIIQII")
_WORDS = struct.Struct("=qII")
"""The deadline and the priority of a call on a message queue."""

_CONTROLLED = struct.Struct("=iIII")
_PLACE = struct.Struct("=QQ")
_POLL = struct.Struct("=QQII")
_PAIR = struct.Struct("=II")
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


class FifoOwner(Protocol):
    """The component that opens FIFOs of the root (image/kernel/patches/cuse-fifos.patch)."""

    async def cancel(self, wanted: Wanted) -> None:
        """Interrupt a pending open of a FIFO."""

    async def open(self, number: int, name: str, flags: int) -> int:
        """Return a handle, or HERE; raises OSError."""

    async def close(self, handle: int) -> None:
        """Close the handle after the close of its last descriptor."""

    def end_pipe(self, number: int, name: str, opens: int) -> None:
        """Record that the kernel has freed a pipe that served `opens` opens."""


class DeviceOwner(Protocol):
    """The component that opens foreign devices (image/kernel/patches/fuse-foreign.patch)."""

    async def open(self, wanted: Wanted, place: int, flags: int) -> tuple[int, bool]:
        """Return a handle, and whether the device has no offsets; raises OSError."""

    async def cancel(self, wanted: Wanted) -> None:
        """Interrupt a pending open of a device."""

    async def close(self, handle: int) -> None:
        """Close the handle after the close of its last descriptor."""


@dataclasses.dataclass(frozen=True, slots=True)
class QueueAnswer:
    """The answer to an open of a message queue: a handle and the queue's details, or HERE."""

    handle: int
    about: bytes = bytes(16)


class QueueOwner(Protocol):
    """The component that serves message queues that this kernel does not have."""

    async def open(self, wanted: Wanted, name: bytes, flags: int) -> QueueAnswer:
        """Open a queue; raises OSError."""

    async def end_making(self, name: bytes) -> None:
        """Record that the creation of a queue here has succeeded or failed."""

    async def end_name(self, name: bytes) -> None:
        """Record that a queue of this kernel has been removed."""

    async def tell_change(self, inode: int) -> None:
        """Return when other nodes know the current state of a queue of this kernel."""

    async def unlink(self, wanted: Wanted, name: bytes) -> None:
        """Remove another node's queue; raises OSError."""

    async def notify(self, wanted: Wanted, event: bytes | None) -> int:
        """Have the caller notified of the next message, or (None) no longer; return the result."""

    async def cancel(self, wanted: Wanted) -> None:
        """Interrupt a pending request."""

    async def close(self, handle: int) -> None:
        """Close the handle after the close of its last descriptor."""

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
    process = os.pidfd_open(pid)
    try:
        mine = get_descriptor(process, fd)
    finally:
        os.close(process)
    try:
        yield mine
    finally:
        os.close(mine)


IsRunElsewhere = Callable[[str], Awaitable[bool]]
"""Tells whether another node runs a program from a file of the root, given the name that the nodes
have for the file. image/kernel/patches/exec-elsewhere.patch"""


class Device:
    """The device of this node."""

    def __init__(self, porter: Porter) -> None:
        self.porter = porter
        porter.on_request = self._hear
        porter.on_lost = self._lose_porter
        self.owners: dict[Kind, Owner] = {}
        self._openers: dict[Kind, Owner | FifoOwner | DeviceOwner | QueueOwner] = {}
        self.on_answered: list[Callable[[int], Awaitable[None]]] = []
        """Callbacks for when the kernel has a request's answer, and will not repeat the request."""
        self._reopen: Reopen | None = None
        self._fifos: FifoOwner | None = None
        self._foreign: DeviceOwner | None = None
        self._find_socket: FindSocket | None = None
        self._queues: QueueOwner | None = None
        self._is_run_elsewhere: IsRunElsewhere | None = None
        self._about: dict[int, int] = {}
        """The porter's flags for each request."""
        self._finding: dict[int, Sought] = {}
        self._fd = -1
        self._opening: dict[int, int] = {}
        """The handle for which each thread of ssid is opening the device."""
        self._under_way: dict[int, Wanted] = {}
        self._polled: dict[int, set[int]] = {}
        """The kernel's poll handles that wait for events, by handle."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._early: collections.deque[tuple[bytes, int]] = collections.deque()
        """Requests that the daemon before this one has left."""
        self._is_ready = False
        """All owners are known, and no request waits in `_early`."""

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
        if not await wait_until(Path(PATH).exists, within_s=MADE_S):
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

    def _hear(self, packet: bytes, value: int) -> None:
        if self._is_ready:
            self._take(packet, value)
        else:
            self._early.append((packet, value))

    def _take(self, packet: bytes, value: int) -> None:
        _, operation, unique, node, _, _, thread, _, _ = _HEAD.unpack_from(packet)
        body = packet[_HEAD.size :]
        if operation == _Do.INTERRUPT:
            self._interrupt(*_HANDLE.unpack_from(body))
            return
        if value:
            self._about[unique] = value
        serving = self._choose(operation, unique, node, thread, body)
        task = begin(self._attend(operation, unique, serving))
        if not task.done():
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _lose_porter(self) -> None:
        """Drop the pending requests: the kernel repeats them to the next porter."""
        self._early.clear()
        for task in self._tasks:
            task.cancel()

    def _choose(
        self, operation: int, unique: int, node: int, thread: int, body: bytes
    ) -> Coroutine[Any, Any, tuple[int, bytes]]:
        if operation == _Do.BMAP:
            return self._serve_socket(unique, node, thread, body)
        if operation in NAMES:
            return self._serve_name(operation, unique, thread, body)
        if operation == _Do.OPEN and node and len(body) == _OPEN.size:
            return self._open_foreign(unique, node, thread, body)
        if operation == _Do.RELEASE:
            closes = {Kind.QUEUE: self._close_queue, Kind.DEVICE: self._close_foreign}
            if close := closes.get(kind_of(*_HANDLE.unpack_from(body))):
                return close(body)
        if node and operation in {_Do.OPEN, _Do.RELEASE}:
            return self._serve_fifo(operation, unique, body)
        return self._serve(operation, unique, thread, body)

    def _interrupt(self, unique: int) -> None:
        if sought := self._finding.get(unique):
            sought.interrupted.set()
        if wanted := self._under_way.get(unique):
            cancelling = self._find_canceller(wanted.handle).cancel(wanted)
            task = asyncio.get_running_loop().create_task(cancelling)
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _answer(self, unique: int, data: bytes = b"", error: int = 0) -> None:
        packet = _REPLY.pack(_REPLY.size + len(data), -error, unique) + data
        self.porter.reply(unique, packet)

    async def _attend(
        self, operation: int, unique: int, serving: Coroutine[Any, Any, tuple[int, bytes]]
    ) -> None:
        try:
            value, data = await serving
        except OSError as error:
            value, data = -(error.errno or errno.EIO), b""
        except Exception:
            logger.exception("%s: operation %d", PATH, operation)
            value, data = -errno.EIO, b""
        finally:
            self._under_way.pop(unique, None)
            self._about.pop(unique, None)
        # The kernel restarts a read or write that a signal interrupted, or returns EINTR.
        if value == -errno.EINTR:
            value = -ERESTARTSYS
        self._answer(unique, b"" if value < 0 else data, max(0, -value))
        for tell in self.on_answered:
            await tell(unique & ~RESENT)

    async def _serve(
        self, operation: int, unique: int, thread: int, body: bytes
    ) -> tuple[int, bytes]:
        match operation:
            case _Do.INIT:
                words = _INIT.pack(*VERSION, 0, UNRESTRICTED_IOCTL, MOST_IO, MOST_IO, 0, 0)
                answer = 0, words + SERVES
            case _Do.OPEN:
                answer = await self._open(thread)
            case _Do.READ | _Do.WRITE:
                answer = await self._transfer(operation, unique, thread, body)
            case _Do.RELEASE:
                answer = self._release(*_HANDLE.unpack_from(body))
            case _Do.ACCESS:
                answer = await self._check_program(body)
            case _Do.IOCTL:
                answer = await self._control(unique, thread, body)
            case _Do.POLL:
                answer = await self._poll(unique, thread, body)
            case _:
                answer = -errno.ENOSYS, b""
        return answer

    async def _serve_fifo(self, operation: int, unique: int, body: bytes) -> tuple[int, bytes]:
        assert self._fifos
        number = unique & ~RESENT
        if operation == _Do.OPEN:
            flags, _ = _OPEN.unpack_from(body)
            none_yet = Kind.FIFO << KIND_SHIFT
            self._under_way[unique] = Wanted(number, none_yet, 0, bool(flags & os.O_NONBLOCK))
            handle = await self._fifos.open(number, read_name(body[_OPEN.size :]), flags)
            if handle == HERE:
                return 0, _OPENED.pack(0, FIFO_HERE, 0)
            return 0, _OPENED.pack(handle, DIRECT_IO, 0)
        handle, opens, _, _ = _RELEASE.unpack_from(body)
        if handle:
            self._forget_polled(handle)
            await self._fifos.close(handle)
        else:
            self._fifos.end_pipe(number, read_name(body[_RELEASE.size :]), opens)
        return 0, b""

    async def _open_foreign(
        self, unique: int, place: int, thread: int, body: bytes
    ) -> tuple[int, bytes]:
        assert self._foreign
        flags, _ = _OPEN.unpack_from(body)
        none_yet = Kind.DEVICE << KIND_SHIFT
        wanted = Wanted(unique & ~RESENT, none_yet, thread, bool(flags & os.O_NONBLOCK))
        self._under_way[unique] = wanted
        handle, streams = await self._foreign.open(wanted, place, flags)
        return 0, _OPENED.pack(handle, DIRECT_IO | (STREAM if streams else 0), 0)

    async def _close_foreign(self, body: bytes) -> tuple[int, bytes]:
        assert self._foreign
        handle, _, _, _ = _RELEASE.unpack_from(body)
        self._forget_polled(handle)
        await self._foreign.close(handle)
        return 0, b""

    async def _serve_name(
        self, operation: int, unique: int, thread: int, body: bytes
    ) -> tuple[int, bytes]:
        assert self._queues
        none_yet = Kind.QUEUE << KIND_SHIFT
        wanted = Wanted(unique & ~RESENT, none_yet, thread, nonblock=False)
        self._under_way[unique] = wanted
        name = body.removesuffix(b"\0")
        match operation:
            case _Do.TMPFILE:
                flags, _ = _OPEN.unpack_from(body)
                answer = await self._queues.open(wanted, name[_OPEN.size :], flags)
                if answer.handle == HERE:
                    return 0, _OPENED.pack(0, FIFO_HERE, 0) + answer.about
                return 0, _OPENED.pack(answer.handle, DIRECT_IO, 0) + answer.about
            case _Do.RENAME:
                await self._queues.end_making(name)
            case _Do.RMDIR:
                await self._queues.end_name(name)
            case _Do.SYNCFS:
                await self._queues.tell_change(*_HANDLE.unpack(body))
            case _:
                await self._queues.unlink(wanted, name)
        return 0, b""

    async def _close_queue(self, body: bytes) -> tuple[int, bytes]:
        assert self._queues
        handle, _, _, _ = _RELEASE.unpack_from(body)
        self._forget_polled(handle)
        await self._queues.close(handle)
        return 0, b""

    async def _control_queue(self, unique: int, thread: int, body: bytes) -> tuple[int, bytes]:
        assert self._queues
        handle, _, _, wants, given, _ = _IOCTL.unpack_from(body)
        wanted = Wanted(unique & ~RESENT, handle, thread, nonblock=False)
        self._under_way[unique] = wanted
        data = body[_IOCTL.size : _IOCTL.size + given]
        result = await self._queues.notify(wanted, data[_WORDS.size :] if wants else None)
        return min(0, result), _CONTROLLED.pack(0, 0, 0, 0)

    async def _check_program(self, body: bytes) -> tuple[int, bytes]:
        name = read_name(body[_ACCESS.size :])
        busy = self._is_run_elsewhere and await self._is_run_elsewhere(name)
        return -errno.ETXTBSY if busy else 0, b""

    async def _serve_socket(
        self, unique: int, inode: int, thread: int, body: bytes
    ) -> tuple[int, bytes]:
        assert self._find_socket
        flags, kind = _OPEN.unpack_from(body)
        file, own = body[_OPEN.size : -NAME_SIZE], SocketName.unpack(body[-NAME_SIZE:])
        sought = Sought(
            unique & ~RESENT, thread, inode, file, kind, bool(flags & os.O_NONBLOCK), own
        )
        self._finding[unique] = sought
        try:
            return 0, _OPENED.pack(await self._find_socket(sought), 0, 0)
        finally:
            del self._finding[unique]

    def _remember_polled(self, handle: int, kernel_handle: int) -> None:
        if kernel_handle not in (polled := self._polled.setdefault(handle, set())):
            polled.add(kernel_handle)
            (POLLED / str(kernel_handle)).touch()

    def _forget_polled(self, handle: int) -> None:
        for kernel_handle in self._polled.pop(handle, ()):
            (POLLED / str(kernel_handle)).unlink(missing_ok=True)

    def _find_canceller(self, handle: int) -> Owner | FifoOwner | DeviceOwner | QueueOwner:
        kind = kind_of(handle)
        return self._openers.get(kind) or self.owners[kind]

    def _owner_of(self, handle: int) -> Owner:
        return self.owners[kind_of(handle)]

    def _release(self, handle: int) -> tuple[int, bytes]:
        self._forget_polled(handle)
        self._owner_of(handle).release(handle)
        return 0, b""

    async def _transfer(
        self, operation: int, unique: int, thread: int, body: bytes
    ) -> tuple[int, bytes]:
        handle, _, size, _, _, flags, _ = _IO.unpack_from(body)
        wanted = Wanted(
            unique & ~RESENT, handle, thread, bool(flags & os.O_NONBLOCK),
            about=self._about.get(unique, 0),
        )  # fmt: skip
        self._under_way[unique] = wanted
        if operation == _Do.READ:
            result = await self._owner_of(handle).read(wanted, size)
            return result.value, result.data
        result = await self._owner_of(handle).write(wanted, body[_IO.size : _IO.size + size])
        return result.value, _PAIR.pack(max(0, result.value), 0)

    async def _poll(self, unique: int, thread: int, body: bytes) -> tuple[int, bytes]:
        handle, kernel_handle, flags, events = _POLL.unpack_from(body)
        wanted = Wanted(unique & ~RESENT, handle, thread, nonblock=True)
        self._under_way[unique] = wanted
        notify = None
        if flags & WATCHED:
            self._remember_polled(handle, kernel_handle)
            notify = functools.partial(self._notify, kernel_handle)
        result = await self._owner_of(handle).poll(wanted, events, notify)
        return result.value, _PAIR.pack(max(0, result.value), 0)

    async def _open(self, thread: int) -> tuple[int, bytes]:
        handle = self._opening.get(thread)
        if handle is not None:
            faults.hit("device-opening")
        if handle is None and self._reopen:
            handle = await self._reopen(thread)
        if handle is None:
            return -errno.ENXIO, b""
        return 0, _OPENED.pack(handle, DIRECT_IO, 0)

    async def _control(self, unique: int, thread: int, body: bytes) -> tuple[int, bytes]:
        handle, _, command, argument, given, returned = _IOCTL.unpack_from(body)
        if kind_of(handle) is Kind.QUEUE:
            return await self._control_queue(unique, thread, body)
        if command == WHOSE and Path(f"/proc/self/task/{thread}").exists():
            return self._tell_whose(handle, argument, returned)
        wanted = Wanted(unique & ~RESENT, handle, thread, nonblock=False)
        self._under_way[unique] = wanted
        data = body[_IOCTL.size : _IOCTL.size + given]
        result = await self._owner_of(handle).control(wanted, command, argument, data, returned)
        return result.value, _CONTROLLED.pack(result.value, 0, 0, 0) + result.data[:returned]

    def _tell_whose(self, handle: int, argument: int, returned: int) -> tuple[int, bytes]:
        if returned != _HANDLE.size:
            return 0, _CONTROLLED.pack(0, RETRY, 0, 1) + _PLACE.pack(argument, _HANDLE.size)
        return 0, _CONTROLLED.pack(0, 0, 0, 0) + _HANDLE.pack(handle)

    def _notify(self, kernel_handle: int) -> None:
        """Announce events to the kernel, which then polls for them."""
        with contextlib.suppress(OSError):
            os.write(
                self._fd,
                _REPLY.pack(_REPLY.size + 8, NOTIFY_POLL, 0) + _HANDLE.pack(kernel_handle),
            )
