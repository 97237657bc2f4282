# SPDX-License-Identifier: GPL-2.0-or-later
"""The contents of /proc for each caller: the kernel's own entries, and foreign processes."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import stat
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from ssi.node.base import fuse
from ssi.node.base.caller import MAX_PID
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.base.fusechannel import Channel, Readings, answer_by
from ssi.node.base.pids import RANGE
from ssi.node.base.processes import HZ
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.objects.ipc.tables import TABLES
from ssi.node.objects.mount import CONTROL
from ssi.node.process.location import Locator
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
from ssi.node.services.procfs.rows import ProcRow, boot_time
from ssi.node.services.procfs.system import System
from ssi.node.services.procfs.table import ForeignRows

LONG_S = 3600.0
SHORT_S = 1.0
"""A process that has ended may seem to be there for so long, unless /proc is listed."""

CLUSTER, LOCAL = 0, 1
"""Handles of directories, which select the contents of the root's listing."""

OPT_OUT = b"SSI_PROC=local"
SLOW_S = 1.0

PIDS = 1 << 32
"""The offset of PID 0 in a listing of the root. The system's entries come before."""


async def _wants_local(request: FuseRequest) -> bool:
    """Return whether the caller has opted out."""
    if not request.pid:
        return False
    # Another thread of the caller may keep the memory locked while the root is blocked.
    environ = Path(f"/proc/{request.pid}/environ")
    reading = asyncio.get_running_loop().run_in_executor(None, environ.read_bytes)
    # A caller whose environment cannot be read, for any reason, gets the default.
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(SLOW_S):
            return OPT_OUT in (await reading).split(b"\0")
    return False


class ProcTree:
    """Answers the kernel's requests."""

    def __init__(
        self, cluster: Cluster, ics: Ics, locator: Locator, control: Control, channel: Channel
    ) -> None:
        self._ics = ics
        self._table = ForeignRows(cluster, ics, self._tell)
        self._system = System(self._table, ics)
        self._locator = locator
        self._control = control
        self._channel = channel
        self._restarted = channel.restarted
        """Whether the kernel may have cached an earlier ssid's answers."""
        self._readings = Readings[bytes]()
        self._sizes: dict[ProcPath, int] = {}
        """The sizes of the files of TABLE that the kernel may have cached."""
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
        place, node, _ = self._find(request.node)
        if place.name in {GOTO, CANTMOVE}:
            return link_of(place, request.pid)
        return await ask_file(self._ics, node, place, request.uid)

    async def _open(self, request: FuseRequest) -> bytes:
        local = request.node == fuse.ROOT and await _wants_local(request)
        return fuse.pack_open(LOCAL if local else CLUSTER)

    # -- processes -------------------------------------------------------------------------------

    def _is_local(self, pid: int) -> bool:
        if pid in self._locator.restoring:
            return True
        return pid not in self._locator.hidden and Path(f"/proc/{pid}").exists()

    def _find(self, number: int) -> tuple[ProcPath, int, ProcRow]:
        """Return the place with this number, and the node and row of its process."""
        place = place_of(number)
        found = self._table.find(place.pid) if place else None
        if place is None or found is None:
            raise ProcessLookupError(errno.ESRCH, "the process has ended")
        return place, *found

    def _render(self, place: ProcPath, node: int, row: ProcRow) -> bytes:
        """Return a file of TABLE; the kernel may cache it from now on."""
        data = row.render(place.name, node, self._table.shift_of(node))
        self._sizes[place] = len(data)
        return data

    async def _tell(self, changed: Collection[int]) -> None:
        """Invalidate or update the kernel's cache of the changed processes."""
        notices = []
        for pid in changed:
            found = self._table.find(pid)
            for place in (ProcPath(pid, name) for name in TABLE):
                size = self._sizes.get(place)
                if size is None and not self._restarted:
                    continue
                data = self._render(place, *found) if found else b""
                if size is not None and found and len(data) >= size:
                    notices.append(fuse.pack_store(place.node, data))
                else:
                    notices.append(fuse.pack_inval(place.node))
                    self._sizes.pop(place, None)
        self._restarted = False
        await self._channel.notify(notices)

    # -- attributes ------------------------------------------------------------------------------

    def _local(self, name: str, name_s: float) -> FuseEntry:
        if is_number(name):
            mode = DIRECTORY
        elif name in self._modes:
            mode = self._modes[name]
        else:
            mode = self._modes[name] = os.lstat(f"/proc/{name}").st_mode
        attributes = Attributes(local_node(name), mode, flags=fuse.ELSEWHERE)
        return FuseEntry(attributes, name_s, LONG_S)

    def _foreign(self, place: ProcPath, node: int, row: ProcRow) -> FuseEntry:
        """Return the entry for a place of a foreign process."""
        # Unlike the start time in stat, this time can be before this node's boot.
        ticks = row.start + self._table.shift_of(node)
        size, flags = 0, fuse.UNSIZED if stat.S_ISREG(place.mode) else 0
        name_s, attributes_s = LONG_S if place.number < 0 else 0.0, 0.0
        if not place.name:
            name_s = attributes_s = SHORT_S
        elif place.is_tabled:
            size, flags, attributes_s = len(self._render(place, node, row)), 0, LONG_S
        attributes = Attributes(
            place.node,
            place.mode,
            size,
            row.memory.uid,
            row.memory.gid,
            max(0, int(boot_time() + ticks / HZ)) * fuse.NANO,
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
            return FuseEntry(Attributes(number, FILES, flags=fuse.UNSIZED))
        directory, node, row = self._find(request.node)
        place = directory.child(name)
        if place.number >= 0 and not place.below:
            # Only the process's node knows which descriptors, threads and namespaces exist.
            above = ProcPath(place.pid, place.name)
            last = place.path.rpartition("/")[2]
            if last not in await ask_names(self._ics, node, above, request.uid):
                raise FileNotFoundError(errno.ENOENT, name)
        return self._foreign(place, node, row)

    async def _look_up_in_root(self, request: FuseRequest, name: str) -> FuseEntry:
        if name in {*SYSTEM, SYSVIPC}:
            if await _wants_local(request):
                return self._local(name, 0.0)
            if name == SYSVIPC:
                return FuseEntry(Attributes(system_node(name), DIRECTORY))
            return FuseEntry(Attributes(system_node(name), FILES, flags=fuse.UNSIZED))
        if not is_number(name):
            return self._local(name, LONG_S)
        pid = int(name)
        if self._is_local(pid):
            return self._local(name, 0.0 if pid in self._locator.restoring else SHORT_S)
        if RANGE <= pid <= MAX_PID:
            await self._table.refresh_for(pid, request.pid)
            found = self._table.find(pid)
            # While a body is starting, /proc shows its ghost.
            if found or self._locator.is_ghost(pid):
                return self._foreign(ProcPath(pid), *found) if found else self._local(name, 0.0)
        raise FileNotFoundError(errno.ENOENT, name)

    async def _stat(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            return fuse.pack_attributes(Attributes(fuse.ROOT, DIRECTORY), LONG_S)
        if name := system_of(request.node):
            mode = DIRECTORY if name == SYSVIPC else FILES
            return fuse.pack_attributes(
                Attributes(request.node, mode, mtime_ns=time.time_ns()), 0.0
            )
        place, node, row = self._find(request.node)
        if not place.name:
            await self._table.refresh_sparingly(request.pid)
            place, node, row = self._find(request.node)
        entry = self._foreign(place, node, row)
        return fuse.pack_attributes(entry.attributes, entry.attributes_s)

    # -- content ---------------------------------------------------------------------------------

    async def _read(self, request: FuseRequest) -> bytes:
        if name := system_of(request.node):
            return await self._system.read(name)
        place, node, row = self._find(request.node)
        if place.is_tabled:
            return self._render(place, node, row)
        return await ask_file(self._ics, node, place, request.uid)

    async def _list(self, request: FuseRequest) -> bytes:
        handle, offset, size = request.reading
        if request.node == fuse.ROOT:
            if offset == 0 and handle == CLUSTER:
                await self._table.refresh_since(self._locator.acted_s)
            return fuse.fill(self._list_root(offset, local=handle == LOCAL), size)
        if system_of(request.node) == SYSVIPC:
            tables = [(name.partition("/")[2], FILES) for name in TABLES]
            return fuse.pack_listing(tables, request)
        place, node, _ = self._find(request.node)
        if not place.name:
            names = [(name, mode) for name, mode in NAMES.items() if _exists(name)]
        elif place.name == "task" and place.number >= 0:
            names = [
                (name, mode)
                for name, mode in NAMES.items()
                if name not in {"fd", "fdinfo", "ns", "task", "where", GOTO, CANTMOVE}
            ]
        else:
            found = await ask_names(self._ics, node, place, request.uid)
            mode = {"task": DIRECTORY, "fdinfo": FILES}.get(place.name, LINK)
            names = [(name, mode) for name in found if name.isdigit() or name in NAMESPACES]
        return fuse.pack_listing(names, request)

    def _list_root(self, offset: int, *, local: bool) -> Iterator[bytes]:
        """Yield the names behind `offset`, first the system's, then PIDs in their order."""
        names = sorted(os.listdir("/proc"))
        others = [".", "..", *(name for name in names if not name.isdigit())]
        for number, name in enumerate(others[offset:] if offset < PIDS else [], offset + 1):
            if name in {".", "..", *SYSTEM, SYSVIPC}:
                yield fuse.pack_listed(name, number, FILES if name in SYSTEM else DIRECTORY)
                continue
            with contextlib.suppress(FileNotFoundError):
                yield fuse.pack_listed(name, number, self._local(name, LONG_S))
        arriving = self._locator.restoring
        hidden = set(self._locator.hidden).difference(arriving)
        here = {int(name) for name in names if name.isdigit()} - hidden
        for pid in sorted(here if local else here | self._table.list_pids()):
            if PIDS + pid < offset:
                continue
            if pid in here:
                entry = self._local(str(pid), 0.0 if pid in arriving else SHORT_S)
            elif found := self._table.find(pid):
                entry = self._foreign(ProcPath(pid), *found)
            else:
                continue
            yield fuse.pack_listed(str(pid), PIDS + pid + 1, entry)


def _exists(name: str) -> bool:
    return Path("/proc/self", name).exists() or name in {"cwd", "exe", "root", GOTO, CANTMOVE}
