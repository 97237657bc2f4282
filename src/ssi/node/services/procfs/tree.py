# SPDX-License-Identifier: GPL-2.0-or-later
"""The FUSE server for /proc, which combines the kernel's own entries with remote processes."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import stat
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from pathlib import Path
from typing import TypeVar

from ssi.common import uapi
from ssi.common.wire import Value
from ssi.node.base import fuse
from ssi.node.base.caller import MAX_PID, Caller, read_caller
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.base.fusechannel import Channel, Readings, answer_by
from ssi.node.base.pids import RANGE
from ssi.node.base.processes import HZ, read_status
from ssi.node.base.timens import read_boot_date
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.migration.criu import criu
from ssi.node.objects.ipc.tables import TABLES
from ssi.node.objects.mount import CONTROL
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.table.location import Locator
from ssi.node.services.procfs.control import Control
from ssi.node.services.procfs.files import ask_file, ask_names
from ssi.node.services.procfs.inodes import (
    CANTMOVE,
    DIRECTORY,
    FILES,
    GOTO,
    LINK,
    NAMES,
    NAMESPACES,
    SYSTEM,
    SYSVIPC,
    TABLE,
    ControlPlace,
    ProcPath,
    control_of,
    is_number,
    link_of,
    local_node,
    place_of,
    system_node,
    system_of,
)
from ssi.node.services.procfs.movers import Movers
from ssi.node.services.procfs.reading import read_rows
from ssi.node.services.procfs.rows import ProcRow
from ssi.node.services.procfs.system import System
from ssi.node.services.procfs.table import RemoteRows

LONG_S = 3600.0
SHORT_S = 1.0
"""A process that has exited may stay visible for this long, unless /proc is listed."""

CLUSTER, LOCAL = 0, 1
"""Directory handles, which select whether a listing of /proc includes remote processes."""

OPT_OUT = b"SSI_PROC=local"
SLOW_S = 1.0

PIDS = 1 << 32
"""The offset of PID 0 in a listing of /proc. The other entries come before it."""

MOVE_S = 30.0
"""How long a read waits for a moving process to run on its target."""
RETRY_S = 0.05

T = TypeVar("T")


async def _read_environment(request: FuseRequest) -> list[bytes]:
    """Return the caller's environment; nothing if it cannot be read, for any reason."""
    if not request.pid:
        return []
    # Another thread of the caller may keep the memory locked while GFS2 is blocked.
    environ = Path(f"/proc/{request.pid}/environ")
    reading = asyncio.get_running_loop().run_in_executor(None, environ.read_bytes)
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(SLOW_S):
            return (await reading).split(b"\0")
    return []


async def _wants_local(request: FuseRequest) -> bool:
    """Return whether the caller has opted out."""
    return OPT_OUT in await _read_environment(request)


class Parts(Value):
    """The sources of /proc's contents."""

    cluster: Cluster
    ics: Ics
    locator: Locator
    movers: Movers
    system: System
    control: Control


class ProcTree:
    """Answers the kernel's FUSE requests for /proc."""

    def __init__(self, parts: Parts, channel: Channel) -> None:
        self._ics = parts.ics
        self._table = RemoteRows(parts.cluster, parts.ics, parts.movers, self._on_rows)
        self._system = parts.system
        self._locator = parts.locator
        self._movers = parts.movers
        self._control = parts.control
        self._channel = channel
        self._restarted = channel.restarted
        """Whether the kernel may have cached an earlier ssid's answers."""
        self._readings = Readings[bytes]()
        self._sizes: dict[ProcPath, int] = {}
        """The sizes of the files of TABLE that the kernel may have cached."""
        self._owners: dict[ProcPath, tuple[int, int]] = {}
        """The owners of those files, which decide who may read `environ`."""
        self._modes: dict[str, int] = {}
        self._answer = answer_by(
            {
                Op.LOOKUP: self._answer_lookup,
                Op.GETATTR: self._stat,
                Op.READLINK: self._read_link,
                Op.READ: self._answer_read,
                Op.OPENDIR: self._open,
                Op.READDIRPLUS: self._list,
            }
        )

    async def answer(self, request: FuseRequest) -> bytes:
        """Return the body of the answer; raises OSError."""
        place = control_of(request.node)
        if place and request.op in self._control.answers:
            return await self._control.answers[request.op](request, place)
        return await self._answer(request)

    async def _answer_lookup(self, request: FuseRequest) -> bytes:
        place = place_of(request.node)
        if place and not place.name and request.name not in NAMES:
            # ps looks for a `ctty` in every directory.
            return fuse.pack_nothing(LONG_S)
        return (await self._look_up(request)).pack()

    async def _answer_read(self, request: FuseRequest) -> bytes:
        return await self._readings.read(request, lambda: self._read(request))

    async def _read_link(self, request: FuseRequest) -> bytes:
        place, _, _ = await self._find(request.node)
        if place.name in {GOTO, CANTMOVE}:
            return link_of(place, request.pid)
        return await self._ask(ask_file, place, request)

    async def _open(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            if await _wants_local(request):
                return fuse.pack_open(LOCAL)
            # A wait for a silent node belongs here: during READDIR the kernel locks the directory,
            # and each move needs that lock.
            await self._table.refresh_all(self._locator.acted_s, request.pid, is_new=True)
        return fuse.pack_open(CLUSTER)

    # -- processes -------------------------------------------------------------------------------

    def _is_local(self, pid: int) -> bool:
        return not self._movers.hides(pid) and Path(f"/proc/{pid}").exists()

    async def _is_insider(self, request: FuseRequest) -> bool:
        """Return whether the caller is a moving process or CRIU, which need the kernel's view."""
        with contextlib.suppress(ProcessLookupError):
            if int(read_status(request.pid)["Tgid"][0]) in self._movers.in_transit:
                return True
        mark = f"{criu.VARIABLE}=".encode()
        return any(entry.startswith(mark) for entry in await _read_environment(request))

    async def _find(self, number: int) -> tuple[ProcPath, int, ProcRow]:
        """Return the path with this FUSE node ID, and the node and row of its process."""
        place = place_of(number)
        found = self._table.find(place.pid) if place else None
        if place and not found and self._is_local(place.pid):  # it has arrived since the lookup
            rows = await read_rows([place.pid], self._locator.terminals)
            found = (self._locator.node, rows[0]) if rows else None
        if place is None or found is None:
            raise ProcessLookupError(errno.ESRCH, "the process has ended")
        return place, *found

    async def _ask(
        self,
        ask: Callable[[Ics, int, ProcPath, Caller], Awaitable[T]],
        place: ProcPath,
        request: FuseRequest,
    ) -> T:
        """Ask the process's node about `place`, and follow the process if it moves."""
        caller, deadline = read_caller(request.pid), time.monotonic() + MOVE_S
        while time.monotonic() < deadline:
            _, node, _ = await self._find(place.node)
            try:
                return await ask(self._ics, node, place, caller)
            except OSError as error:
                if error.errno != errno.EREMCHG:
                    raise
            await asyncio.sleep(RETRY_S)
            await self._table.refresh_since(time.monotonic())
        raise OSError(errno.ETIMEDOUT, "the process is still moving")

    def _render(self, place: ProcPath, node: int, row: ProcRow) -> bytes:
        """Return a file of TABLE; the kernel may cache it from now on."""
        data = row.render(place.name, node)
        self._sizes[place] = len(data)
        return data

    async def _on_rows(self, changed: Collection[int]) -> None:
        await self.update_cache(changed)
        self._restarted = False  # the first rows are those of all processes

    async def update_cache(self, changed: Collection[int]) -> None:
        """Invalidate or update the kernel's cache of the changed processes."""
        notices = []
        for pid in changed:
            found = self._table.find(pid)
            for place in (ProcPath(pid, name) for name in TABLE):
                size = self._sizes.get(place)
                if size is None and not self._restarted:
                    continue
                data = self._render(place, *found) if found else b""
                is_same = found and self._owners.get(place) == found[1].owner_of(place.name)
                if size is not None and is_same and len(data) >= size:
                    notices.append(fuse.pack_store(place.node, data))
                else:
                    notices.append(fuse.pack_inval(place.node))
                    self._sizes.pop(place, None)
                    self._owners.pop(place, None)
        await self._channel.notify(notices)

    # -- attributes ------------------------------------------------------------------------------

    def _choose_timeout(self, pid: int) -> float:
        return 0.0 if pid in self._movers.in_transit else SHORT_S

    def _local(self, name: str, name_s: float) -> FuseEntry:
        if is_number(name):
            mode = DIRECTORY
        elif name in self._modes:
            mode = self._modes[name]
        else:
            mode = self._modes[name] = os.lstat(f"/proc/{name}").st_mode
        attributes = Attributes(local_node(name), mode, flags=uapi.FUSE_ATTR_ELSEWHERE)
        return FuseEntry(attributes, name_s, LONG_S)

    def _remote(self, place: ProcPath, node: int, row: ProcRow) -> FuseEntry:
        """Return the entry for a path of a remote process."""
        size, flags = 0, uapi.FUSE_ATTR_UNSIZED if stat.S_ISREG(place.mode) else 0
        name_s, attributes_s = LONG_S if place.number < 0 else 0.0, 0.0
        if not place.name:
            name_s = attributes_s = self._choose_timeout(place.pid)
        elif place.is_tabled:
            size, flags, attributes_s = len(self._render(place, node, row)), 0, LONG_S
            self._owners[place] = row.owner_of(place.name)
        attributes = Attributes(
            place.node,
            place.mode,
            size,
            *row.owner_of(place.name),
            max(0, int(read_boot_date() + row.start / HZ)) * fuse.NANO,
            flags,
        )
        return FuseEntry(attributes, name_s, attributes_s, row.start)

    async def _look_up(self, request: FuseRequest) -> FuseEntry:
        name = request.name
        if request.node == fuse.ROOT and name == CONTROL:
            return self._control.entry_of(ControlPlace())
        if request.node == fuse.ROOT:
            return await self._look_up_in_root(request, name)
        if system_of(request.node) == SYSVIPC:
            if f"{SYSVIPC}/{name}" not in TABLES:
                raise FileNotFoundError(errno.ENOENT, name)
            number = system_node(f"{SYSVIPC}/{name}")
            return FuseEntry(Attributes(number, FILES, flags=uapi.FUSE_ATTR_UNSIZED))
        directory, node, row = await self._find(request.node)
        place = directory.child(name)
        if place.number >= 0 and not place.below:
            # Only the process's node knows which descriptors, threads and namespaces exist.
            above = ProcPath(place.pid, place.name)
            last = place.path.rpartition("/")[2]
            if last not in await self._ask(ask_names, above, request):
                raise FileNotFoundError(errno.ENOENT, name)
        return self._remote(place, node, row)

    async def _look_up_in_root(self, request: FuseRequest, name: str) -> FuseEntry:
        if name in {*SYSTEM, SYSVIPC}:
            if await _wants_local(request):
                return self._local(name, 0.0)
            if name == SYSVIPC:
                return FuseEntry(Attributes(system_node(name), DIRECTORY))
            return FuseEntry(Attributes(system_node(name), FILES, flags=uapi.FUSE_ATTR_UNSIZED))
        if not is_number(name):
            return self._local(name, LONG_S)
        return await self._look_up_process(request, int(name))

    async def _look_up_process(self, request: FuseRequest, pid: int) -> FuseEntry:
        name = str(pid)
        if pid in self._movers.in_transit and await self._is_insider(request):
            return self._local(name, 0.0)
        if not self._is_local(pid) and RANGE <= pid <= MAX_PID:
            # While a body is starting, /proc shows its ghost.
            is_starting = Transit.STARTING in self._locator.transit_of(pid)
            home = self._locator.node if is_starting else self._locator.find(pid)
            await self._table.refresh_for(pid, home, request.pid)
        if self._is_local(pid):
            return self._local(name, self._choose_timeout(pid))
        if found := self._table.find(pid):
            return self._remote(ProcPath(pid), *found)
        # A process that is restored from a checkpoint has no row on another node.
        if self._locator.is_ghost(pid) or pid in self._movers.arriving:
            return self._local(name, 0.0)
        raise FileNotFoundError(errno.ENOENT, name)

    async def _stat(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            return fuse.pack_attributes(Attributes(fuse.ROOT, DIRECTORY), LONG_S)
        if name := system_of(request.node):
            mode = DIRECTORY if name == SYSVIPC else FILES
            return fuse.pack_attributes(
                Attributes(request.node, mode, mtime_ns=time.time_ns()), 0.0
            )
        place, node, row = await self._find(request.node)
        if not place.name:
            await self._table.refresh_sparingly(place.pid, request.pid)
            place, node, row = await self._find(request.node)
        entry = self._remote(place, node, row)
        return fuse.pack_attributes(entry.attributes, entry.attributes_s)

    # -- content ---------------------------------------------------------------------------------

    async def _read(self, request: FuseRequest) -> bytes:
        if name := system_of(request.node):
            return await self._system.read(name)
        place, node, row = await self._find(request.node)
        if place.is_tabled:
            return self._render(place, node, row)
        return await self._ask(ask_file, place, request)

    async def _list(self, request: FuseRequest) -> bytes:
        handle, offset, size = request.reading
        if request.node == fuse.ROOT:
            if offset == 0 and handle == CLUSTER:
                await self._table.refresh_all(self._locator.acted_s, request.pid)
            return fuse.fill(self._list_root(offset, local=handle == LOCAL), size)
        if system_of(request.node) == SYSVIPC:
            tables = [(name.partition("/")[2], FILES) for name in TABLES]
            return fuse.pack_listing(tables, request)
        place, _, _ = await self._find(request.node)
        if not place.name:
            names = [(name, mode) for name, mode in NAMES.items() if _exists(name)]
        elif place.name == "task" and place.number >= 0:
            names = [
                (name, mode)
                for name, mode in NAMES.items()
                if name not in {"fd", "fdinfo", "ns", "task", "where", GOTO, CANTMOVE}
            ]
        else:
            found = await self._ask(ask_names, place, request)
            mode = {"task": DIRECTORY, "fdinfo": FILES}.get(place.name, LINK)
            names = [(name, mode) for name in found if name.isdigit() or name in NAMESPACES]
        return fuse.pack_listing(names, request)

    def _list_root(self, offset: int, *, local: bool) -> Iterator[bytes]:
        """Yield the names after `offset`: first the system's entries, then the PIDs in order."""
        names = sorted(os.listdir("/proc"))
        others = [".", "..", *(name for name in names if not name.isdigit())]
        for number, name in enumerate(others[offset:] if offset < PIDS else [], offset + 1):
            if name in {".", "..", *SYSTEM, SYSVIPC}:
                yield fuse.pack_listed(name, number, FILES if name in SYSTEM else DIRECTORY)
                continue
            with contextlib.suppress(FileNotFoundError):
                yield fuse.pack_listed(name, number, self._local(name, LONG_S))
        here = {int(name) for name in names if name.isdigit()} - self._movers.hidden
        reported = self._movers.frozen if local else self._table.list_pids()
        for pid in sorted(here | reported):
            if PIDS + pid < offset:
                continue
            if pid in here:
                entry = self._local(str(pid), self._choose_timeout(pid))
            elif found := self._table.find(pid):
                entry = self._remote(ProcPath(pid), *found)
            else:
                continue
            yield fuse.pack_listed(str(pid), PIDS + pid + 1, entry)


def _exists(name: str) -> bool:
    return Path("/proc/self", name).exists() or name in {"cwd", "exe", "root", GOTO, CANTMOVE}
