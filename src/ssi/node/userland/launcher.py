# SPDX-License-Identifier: GPL-2.0-or-later
"""The client of the launcher, which starts jobs in the user environment and reports their exits.

native/launcher/ contains the launcher and defines the packets. The launcher outlives ssid, and
reports its earlier jobs as soon as ssid connects. Parent proxies speak the same protocol.
"""

from __future__ import annotations

import array
import asyncio
import contextlib
import dataclasses
import enum
import logging
import os
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.frames import Packed
from ssi.common.hostmessages import PROTOCOL_VERSION
from ssi.common.tools import VERSION_FILE
from ssi.common.wire import Value
from ssi.node.base.caller import Caller
from ssi.node.base.capabilities import Capabilities
from ssi.node.base.passing import receive_packet
from ssi.node.base.peer import read_peer
from ssi.node.base.pids import is_in_use
from ssi.node.base.processes import is_ending, reap, start_process
from ssi.node.base.settings import ANY_VERSION, Settings
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.usage import Usage, parse_usage
from ssi.node.base.waiting import time_limit, wait_until
from ssi.node.userland.root import SYSROOT, USERLAND

logger = logging.getLogger(__name__)

PROGRAM = SYSROOT / "usr/lib/ssi/launcher"
SOCKET = Path("/run/ssi/launcher.sock")
CONNECT_S = 30.0
ENDS_S = 3.0
"""Orphans that have ended keep their PIDs until the ramdisk's init polls, once a second."""
FREED_S = 1.0
AGAIN_S = 1.0
MAX_KEY = 63
MAX_PACKET = 4096
LOST = 255

LISTENER = "listener"
"""The key under which the launcher keeps the listener of its seccomp filter."""

_HEAD = struct.Struct("=I64s")
_ADOPT = struct.Struct("=I64si")
_START = struct.Struct("=I64siQQqiIIIIIiIiIIIIII4x")
_CAPABILITIES = struct.Struct("=6Q")
_REPLY = struct.Struct("=I64sii")

_PACKET_FDS = 60


class _Request(enum.IntEnum):
    """The kinds of packets that ssid sends to the launcher."""

    START = 1
    FORGET = 2
    KEEP = 3
    END = 4
    ADOPT = 5
    MORE = 6


class _Reply(enum.IntEnum):
    """The kinds of packets that the launcher sends to ssid."""

    STARTED = 1
    ENDED = 2
    KEPT = 3
    LISTED = 4
    CHANGED = 5
    STARTING = 6


class _Flag(enum.IntFlag):
    """The options of a START packet."""

    SESSION = 1
    NO_NEW_PRIVILEGES = 2
    VISITORS = 4
    IN_PLACE = 8
    NAMED = 16
    SUBSTITUTE = 32
    CAPABILITIES = 64


UNLIMITED = 2**64 - 1

STAYS, LEADS = -1, 0
"""Process groups: the launcher's group, and a new group."""


class Program(Value):
    """A program to be started, and its credentials."""

    argv: Sequence[str]
    """Empty for a parent proxy, whose only descriptor is its listening socket."""
    environment: Mapping[str, str]
    cwd: str = "/"
    uid: int = 0
    gid: int = 0
    groups: Sequence[int] = ()
    umask: int = 0o22
    nice: int = 0
    pid: int = 0
    """The PID that the process must have; 0 for any."""
    effective: tuple[int, int] | None = None
    """Effective user and group, if they differ from the real IDs."""
    session: bool = True
    """Whether the process leads a session of its own."""
    group: int = LEADS
    """The group that the process joins, within the launcher's session; see STAYS and LEADS."""
    blocked: int = 0
    ignored: int = 0
    """Signals: bit n-1 for signal n."""
    limits: Sequence[tuple[int, int]] = ()
    """Resource limits by number, soft and hard; empty for the launcher's limits."""
    no_new_privileges: bool = False
    visitors: bool = False
    """Whether this is a parent proxy whose descendants see `cwd` as /dev."""
    death_signal: int = 0
    """The signal that the process gets when its parent ends."""
    named: bool = False
    """Whether the first argument is the program's path, and only the others are its argv."""
    packed: Packed | None = None
    """Further arguments, and variables."""
    substitute: bool = False
    """Whether this is a parent proxy with any PID that represents `group` (pid-substitute.patch).
    """
    cgroup: str = ""
    """The directory of the process's cgroup."""
    capabilities: Capabilities | None = None
    """The capabilities before the exec; None for those that a login of this user gets."""
    start_ns: int = 0
    shown_parent: int = 0
    """The start time on the cluster's boot clock, and the parent, that users are to see."""

    def with_credentials(self, caller: Caller) -> Program:
        """Return the program as `caller` would execute it."""
        return dataclasses.replace(
            self,
            uid=caller.uids[0],
            gid=caller.gids[0],
            effective=(caller.uids[1], caller.gids[1]),
            groups=caller.groups,
            no_new_privileges=caller.no_new_privileges,
            capabilities=caller.changed_capabilities,
        )


@dataclasses.dataclass(slots=True)
class _Job:
    """The state of one child of the launcher."""

    pid: int
    status: int | None = None
    """The status from waitpid; None while the job runs."""
    change: int | None = None
    """The status of the job's last stop or continuation."""
    usage: Usage = ()


def _pack_capabilities(sets: Capabilities) -> bytes:
    return _CAPABILITIES.pack(
        sets.effective,
        sets.permitted,
        sets.inheritable,
        sets.ambient,
        sets.bounding,
        sets.securebits,
    )


def _pack_start(
    key: str, program: Program, numbers: Sequence[int], flags: int = 0
) -> tuple[bytes, bytes]:
    """Return the packet and the details."""
    uid, gid = program.effective or (program.uid, program.gid)
    packed = program.packed or Packed(0, 0, bytearray())
    last = [*(f"{k}={v}" for k, v in program.environment.items()), program.cwd, program.cgroup]
    if program.session:
        flags |= _Flag.SESSION
    if program.no_new_privileges:
        flags |= _Flag.NO_NEW_PRIVILEGES
    if program.visitors:
        flags |= _Flag.VISITORS
    if program.named:
        flags |= _Flag.NAMED
    if program.substitute:
        flags |= _Flag.SUBSTITUTE
    if program.capabilities:
        flags |= _Flag.CAPABILITIES
    packet = _START.pack(
        _Request.START,
        key.encode(),
        program.pid,
        program.blocked,
        program.ignored,
        program.start_ns,
        program.shown_parent,
        program.uid,
        uid,
        program.gid,
        gid,
        program.umask,
        program.nice,
        flags,
        program.group,
        program.death_signal,
        len(program.limits),
        len(program.groups),
        len(numbers),
        len(program.argv) + packed.argc,
        packed.envc + len(program.environment),
    )
    values = [value & UNLIMITED for limit in program.limits for value in limit]
    details: list[bytes | bytearray] = [
        _pack_capabilities(program.capabilities) if program.capabilities else b"",
        array.array("Q", values).tobytes(),
        array.array("I", [*program.groups, *numbers]).tobytes(),
        *(os.fsencode(word) + b"\0" for word in program.argv),
        packed.strings,
        *(os.fsencode(string) + b"\0" for string in last),
    ]
    return packet, b"".join(details)


def check_version(settings: Settings) -> None:
    """Raise SsiError if our programs in the mounted root file system do not match this ssid."""
    # A restarted ssid must not refuse the programs that `ssi renew` has installed since the boot.
    if SOCKET.exists() or settings.version == ANY_VERSION:
        return
    with contextlib.suppress(FileNotFoundError):
        if Path(f"{SYSROOT}{VERSION_FILE}").read_bytes() == b"%d\n" % PROTOCOL_VERSION:
            return
    remedy = (
        "run `ssi start` without -i or INITRD to update them"
        if settings.is_virtual
        else f"boot with the kernel parameter ssi.version={ANY_VERSION}, and run `ssi renew`"
    )
    raise SsiError(f"the root file system has the programs of another version of ssi; {remedy}")


async def wait_freed(pid: int) -> bool:
    """Wait until the PID is free; False if the PID's process is not ending."""
    entry = Path(f"/proc/{pid}")
    if not is_ending(pid) or not await wait_until(lambda: not entry.exists(), timeout_s=ENDS_S):
        return False
    # The reaper frees the number a moment later, unless a process group or a session has it.
    await wait_until(lambda: not is_in_use(pid), timeout_s=FREED_S)
    return True


class Unanswered(SsiError):
    """The launcher exited during a start, so the program may be running."""


class Launcher:
    """The connection to the launcher or to a parent proxy, through which ssid starts programs."""

    def __init__(self, node: int, path: Path = SOCKET) -> None:
        self._node = node
        self._path = path
        self._socket: socket.socket | None = None
        self._jobs: dict[str, _Job] = {}
        self._failed: dict[str, tuple[int, bool]] = {}
        self._unanswered: set[str] = set()
        self._listed = False
        self._is_parent_proxy = False
        self._changes = Changes()
        self.kept: dict[str, int] = {}
        """The descriptors that the launcher keeps for this or an earlier ssid; complete once
        connected. The user of a descriptor removes the entry and owns the descriptor."""
        self.on_change: Callable[[str, int], None] = lambda _key, _status: None
        """Called when a job stops, continues or ends, and after connecting for each job that has
        done so. The status is in waitpid's form."""
        self.pid = 0
        """The launcher's PID."""

    async def run(self) -> None:
        """Keep the launcher running, and connected, until cancelled."""
        while True:
            try:
                await self._connect()
            except SsiError as error:
                logger.error("%s: %s", error, error.hint)
                continue
            await self.wait_gone()
            logger.error("the launcher has exited")
            await asyncio.sleep(AGAIN_S)

    async def _connect(self) -> None:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_CLOEXEC)
        if connection.connect_ex(os.fspath(self._path)):
            started = start_process([str(PROGRAM), str(self._node), str(USERLAND), str(self._path)])
            # No event announces the launcher's socket.
            if not await wait_until(
                lambda: not connection.connect_ex(os.fspath(self._path)), timeout_s=CONNECT_S
            ):
                raise SsiError(f"{PROGRAM} does not answer", hint="see /run/ssi/daemons.log")
            # The launcher continues in a child of that process, and may answer before its end.
            await wait_until(lambda: reap(started), timeout_s=CONNECT_S)
        await self._take(connection)

    async def connect(self) -> None:
        """Connect to a parent proxy; raises OSError if it does not exist."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_CLOEXEC)
        connection.connect(os.fspath(self._path))
        self._is_parent_proxy = True
        await self._take(connection)

    async def _take(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.pid = read_peer(connection).pid
        self._socket = connection
        self._listed = False
        asyncio.get_running_loop().add_reader(connection, self._read)
        await self._changes.wait_for(lambda: self._listed or self._socket is None)

    async def wait_connected(self) -> None:
        """Wait until the launcher has reported its jobs and kept descriptors."""
        await self._changes.wait_for(lambda: self._socket is not None and self._listed)

    async def wait_gone(self) -> None:
        """Wait until the launcher is gone, or ssid has closed the connection."""
        await self._changes.wait_for(lambda: self._socket is None)

    @property
    def keys(self) -> set[str]:
        """The keys of all jobs that run, or have ended and are not forgotten."""
        return set(self._jobs)

    def pid_of(self, key: str) -> int | None:
        """Return the PID of the job that runs under `key`."""
        job = self._jobs.get(key)
        return job.pid if job and job.status is None else None

    def job_of(self, key: str) -> tuple[int, int | None] | None:
        """Return PID and status of the job under `key`; None if there is no such job."""
        job = self._jobs.get(key)
        return (job.pid, job.status) if job else None

    def change_of(self, key: str) -> int | None:
        """Return the status of the last stop or continuation of the job under `key`, if any."""
        job = self._jobs.get(key)
        return job.change if job else None

    def usage_of(self, key: str) -> Usage:
        """Return the resources that the ended job under `key` has used."""
        job = self._jobs.get(key)
        return job.usage if job else ()

    async def start(
        self, key: str, program: Program, fds: Sequence[int], numbers: Sequence[int] | None = None
    ) -> int:
        """Start `program` with `fds` as its descriptors, numbered from 0 or by `numbers`.

        Returns the PID; if a job exists under `key` already, that job's PID. Raises OSError,
        SsiError.
        """
        try:
            return await self._start(key, program, fds, numbers)
        except FileExistsError:
            if not await wait_freed(program.pid):
                raise
        # Retry only once: the number may belong to a group or a session, and to no process.
        return await self._start(key, program, fds, numbers)

    async def _start(
        self, key: str, program: Program, fds: Sequence[int], numbers: Sequence[int] | None
    ) -> int:
        assert len(key) <= MAX_KEY
        if not self._is_parent_proxy:  # a parent proxy is never restarted
            await self.wait_connected()
        if key not in self._jobs:
            self._failed.pop(key, None)
            packet, strings = _pack_start(key, program, numbers or range(len(fds)))
            self._send_start(packet, strings, fds)
            self._unanswered.add(key)
            await self._changes.wait_for(
                lambda: key in self._jobs or key in self._failed or self._socket is None
            )
        if key in self._failed:
            error, at_directory = self._failed.pop(key)
            what = program.cwd if at_directory or not program.argv else program.argv[0]
            raise OSError(error, os.strerror(error), what)
        if key not in self._jobs:
            raise Unanswered("the launcher has exited")
        return self._jobs[key].pid

    def is_starting(self, prefix: str) -> bool:
        """Return whether such a key has an unanswered start, even a cancelled or former ssid's."""
        return any(key.startswith(prefix) for key in self._unanswered)

    async def wait_answered(self, prefix: str) -> None:
        """Wait until `keys` has each job that was started under such a key."""
        await self._changes.wait_for(lambda: not self.is_starting(prefix))

    async def become(self, program: Program, fds: Sequence[int], numbers: Sequence[int]) -> None:
        """Make a parent proxy execute `program`. It sends no more reports afterwards.

        Raises OSError, SsiError.
        """
        packet, strings = _pack_start("", program, numbers, _Flag.IN_PLACE)
        self._send_start(packet, strings, fds)
        async with time_limit(CONNECT_S, "the parent proxy did not execute the program"):
            await self.wait_gone()

    async def wait(self, key: str) -> int:
        """Wait until the job under `key` has ended; return its status in waitpid's form."""
        while job := self._jobs.get(key):
            if job.status is not None:
                return job.status
            await self._changes.wait()
        return LOST << 8

    def forget(self, key: str) -> None:
        """Forget the ended job under `key`, so that the key may be used again."""
        job = self._jobs.get(key)
        if job and job.status is not None and self._socket:
            del self._jobs[key]
            with contextlib.suppress(ConnectionError):  # a parent proxy has just exited
                self._send(_HEAD.pack(_Request.FORGET, key.encode()))

    def keep(self, key: str, fd: int) -> None:
        """Make the launcher hand `fd` to each later ssid; this ssid keeps `fd` too."""
        self._send(_HEAD.pack(_Request.KEEP, key.encode()), [fd])

    def drop(self, key: str) -> None:
        """Make the launcher close the descriptor that it keeps under `key`, if any."""
        # A launcher that is gone keeps nothing.
        with contextlib.suppress(SsiError):
            self._send(_HEAD.pack(_Request.KEEP, key.encode()))

    def adopt(self, children: Mapping[str, int]) -> None:
        """Tell a process that has become a parent proxy again about its children, by key."""
        for key, pid in children.items():
            self._jobs[key] = _Job(pid)
            self._send(_ADOPT.pack(_Request.ADOPT, key.encode(), pid))
        self._send(_ADOPT.pack(_Request.ADOPT, b"", 0))

    def end(self) -> None:
        """Make a parent proxy exit, unless it was killed already."""
        with contextlib.suppress(SsiError, ConnectionError):
            self._send(_HEAD.pack(_Request.END, b""))

    def _send_start(self, packet: bytes, details: bytes, fds: Sequence[int]) -> None:
        if len(packet) + len(details) <= MAX_PACKET:
            self._send(packet + details, fds)
            return
        with closing_fd(os.memfd_create("start", os.MFD_CLOEXEC)) as file:
            os.write(file, details)
            self._send(packet, [file, *fds])

    def _send(self, data: bytes, fds: Sequence[int] = ()) -> None:
        if self._socket is None:
            raise SsiError("the launcher has exited")
        for first in range(_PACKET_FDS, len(fds), _PACKET_FDS):
            self._send(_HEAD.pack(_Request.MORE, b""), fds[first : first + _PACKET_FDS])
        fds = fds[:_PACKET_FDS]
        try:
            socket.send_fds(self._socket, [data], list(fds))
        except BlockingIOError:
            # The launcher reads promptly, so blocking is safe.
            self._socket.setblocking(True)
            try:
                socket.send_fds(self._socket, [data], list(fds))
            finally:
                self._socket.setblocking(False)

    def _read(self) -> None:
        assert self._socket
        try:
            data, fds = receive_packet(self._socket, MAX_PACKET)
        except BlockingIOError:
            return
        except ConnectionError:
            data, fds = b"", []
        if not data:
            # The launcher was killed; its jobs continue, and their exit statuses are lost.
            self.close()
            return
        kind, name, pid, status = _REPLY.unpack_from(data)
        key = name.rstrip(b"\0").decode()
        self._on_reply(_Reply(kind), key, pid, status, fds, data[_REPLY.size :])
        self._changes.notify()

    def _on_reply(
        self, kind: _Reply, key: str, pid: int, status: int, fds: Sequence[int], usage: bytes
    ) -> None:
        self._unanswered.discard(key)
        match kind:
            case _Reply.STARTING:
                self._unanswered.add(key)
            case _Reply.STARTED if pid < 0:
                self._failed[key] = -pid, bool(status)
            case _Reply.STARTED:
                self._jobs[key] = _Job(pid)
            case _Reply.CHANGED:
                self._jobs[key] = _Job(pid, change=status)
                self.on_change(key, status)
            case _Reply.ENDED:
                self._jobs[key] = _Job(pid, status, usage=parse_usage(usage))
                self.on_change(key, status)
            case _Reply.KEPT:
                (self.kept[key],) = fds
            case _Reply.LISTED:
                self._listed = True

    def close(self) -> None:
        """Leave the launcher and its jobs to the next ssid."""
        if self._socket is None:
            return
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()
        self._socket = None
        self._jobs.clear()
        self._unanswered.clear()
        while self.kept:
            os.close(self.kept.popitem()[1])
        self._changes.notify()
