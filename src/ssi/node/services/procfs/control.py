# SPDX-License-Identifier: GPL-2.0-or-later
"""The control files of /proc: goto migrates a process, and cantmove says why it cannot migrate.

The files are in a hidden directory, and /proc/PID has symbolic links to them. The kernel provides
the links of local processes (proc-where.patch), and ssid those of remote processes. An open control
file therefore has the same name on every node, and a process can write to its own goto.

The directory is /proc/.ssi/PID-TID, where TID is the thread that follows the link. The reason is
that writes to the same file wait for each other in the kernel, where a thread cannot be frozen.

A process that migrates itself is frozen during its write. The freeze interrupts the write like a
signal, and the write restarts. On the target, the restarted write finds the process already there.
If the process has stayed, the restarted write returns the result of the migration.
"""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import stat
from collections.abc import Awaitable, Callable, Mapping

from ssi.common import uapi
from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import parse_node
from ssi.node.base import fuse
from ssi.node.base.caller import read_caller
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.base.fusechannel import Readings
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.departures import Departures
from ssi.node.migration.obstacles.obstacles import Obstacles
from ssi.node.services.procfs.inodes import CANTMOVE, DIRECTORY, FILES, GOTO, ControlPlace

LONG_S = 3600.0
REMEMBERED_S = 60.0
"""How long ssid keeps a move's result for the writer, which a signal handler may delay."""

_MODES = {"": DIRECTORY, GOTO: stat.S_IFREG | 0o222, CANTMOVE: FILES}
"""ssid checks the permission at each read or write."""


@dataclasses.dataclass(slots=True)
class _Begun:
    """A move that a write to goto has started."""

    target: int
    task: asyncio.Task[None]


class Control:
    """Answers the FUSE requests for the files under /proc/.ssi."""

    def __init__(self, moves: Departures, obstacles: Obstacles) -> None:
        self._moves = moves
        self._obstacles = obstacles
        self._begun: dict[tuple[int, int], _Begun] = {}
        """The moves, by moved process and writing thread."""
        self._readings = Readings[bytes]()
        self.answers: Mapping[int, Callable[[FuseRequest, ControlPlace], Awaitable[bytes]]] = {
            Op.LOOKUP: self._look_up,
            Op.GETATTR: self._stat,
            Op.SETATTR: self._stat,
            Op.READ: self._read,
            Op.WRITE: self._write,
            Op.READDIRPLUS: _list,
        }
        """Handlers that differ from the rest of /proc: each returns a body, or raises OSError."""

    @staticmethod
    def entry_of(place: ControlPlace) -> FuseEntry:
        """Return the entry at `place`."""
        flags = uapi.FUSE_ATTR_UNSIZED if place.name == CANTMOVE else 0
        return FuseEntry(Attributes(place.node, _MODES[place.name], flags=flags), LONG_S, 0.0)

    async def _look_up(self, request: FuseRequest, place: ControlPlace) -> bytes:
        return self.entry_of(place.child(request.name)).pack()

    async def _stat(self, _: FuseRequest, place: ControlPlace) -> bytes:
        return fuse.pack_attributes(self.entry_of(place).attributes, 0.0)

    # -- cantmove --------------------------------------------------------------------------------

    async def _read(self, request: FuseRequest, place: ControlPlace) -> bytes:
        return await self._readings.read(request, lambda: self._find_obstacles(request, place.pid))

    async def _find_obstacles(self, request: FuseRequest, pid: int) -> bytes:
        try:
            found = await self._obstacles.ask(pid, read_caller(request.pid))
        except SsiError as error:
            raise _as_os_error(error) from error
        return "".join(f"{line}\n" for line in found).encode(errors="surrogateescape")

    # -- goto ------------------------------------------------------------------------------------

    async def _write(self, request: FuseRequest, place: ControlPlace) -> bytes:
        if place.name != GOTO:
            raise PermissionError(errno.EACCES, place.name)
        data = request.written
        try:
            target = parse_node(data.decode("ascii").strip())
        except (UnicodeDecodeError, UsageError) as error:
            raise OSError(errno.EINVAL, "no node") from error
        key = place.pid, request.pid
        begun = self._begun.get(key)
        if begun is None or begun.target != target:
            caller = read_caller(request.pid)
            task = asyncio.create_task(self._moves.move(place.pid, target, caller))
            self._begun[key] = begun = _Begun(target, task)
            task.add_done_callback(lambda _: self._end(key, begun))
        try:
            await asyncio.shield(begun.task)
        except SsiError as error:
            self._forget(key, begun)
            raise _as_os_error(error) from error
        return fuse.pack_written(len(data))

    def _end(self, key: tuple[int, int], begun: _Begun) -> None:
        """Keep a failure for the restarted write, which can detect a success by itself."""
        if begun.task.cancelled() or not begun.task.exception():
            self._forget(key, begun)
        else:
            loop = asyncio.get_running_loop()
            loop.call_later(REMEMBERED_S, lambda: self._forget(key, begun))

    def _forget(self, key: tuple[int, int], begun: _Begun) -> None:
        if self._begun.get(key) is begun:
            del self._begun[key]


def _as_os_error(error: SsiError) -> OSError:
    number = error.number if isinstance(error, CannotMove) else errno.EIO
    return OSError(number, str(error))


async def _list(_request: FuseRequest, _place: ControlPlace) -> bytes:
    return b""
