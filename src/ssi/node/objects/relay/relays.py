# SPDX-License-Identifier: GPL-2.0-or-later
"""Creates, freezes and resumes the relays for the Unix sockets of migrated processes.

When a socket's other end stays on another node, the process gets one end of a new local pair. The
I/O proxy has the other end of that pair, and carries the bytes (native/ioproxy/relays.c). On the
remote node, the calls use the descriptor of the ghost process or intermediate ghost, as for any
descriptor that did not move.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import os
import select
import socket
import struct
from collections.abc import Collection, Sequence
from pathlib import Path

from ssi.node.base.tasks import Tasks
from ssi.node.ioproxy.frames import Frame, ObjectKind, ObjectOperation, Type
from ssi.node.ioproxy.ioproxy import IoProxy, ServedEnd
from ssi.node.objects.relay.saved import SavedSocket, pass_descriptors
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.table.bodies import Bodies

_ABOUT = struct.Struct("=QQI32s")


class RelayState(enum.IntEnum):
    """The state of a relay."""

    RESTS = 1
    """The relay's process does not run yet."""
    RUNS = 2
    FREEZES = 3
    FROZEN = 4


@dataclasses.dataclass(slots=True)
class Relay:
    """The relay for one socket of a local process."""

    number: int
    inode: int
    """The inode of the process's end of the pair."""
    handle: int
    """The handle of the remote end; 0 if the remote end is on this node too."""
    state: RelayState
    move: str
    """The migration for which the relay is waiting or frozen."""


class Relays:
    """Tracks this node's relays, and has the I/O proxy start, freeze and close them."""

    def __init__(self, io_proxy: IoProxy, bodies: Bodies) -> None:
        self._io_proxy = io_proxy
        self._bodies = bodies
        self._tasks = Tasks()
        self._relays: dict[int, Relay] = {}
        """All relays, by their numbers."""
        self._made: dict[int, int] = {}
        """The sockets of new relays."""
        io_proxy.on_held[ObjectKind.RELAY] = self._on_held
        io_proxy.on_close[ObjectKind.RELAY] = self._on_gone

    def _on_held(self, end: ServedEnd, fds: Sequence[int]) -> None:
        inode, handle, state, move = _ABOUT.unpack(end.about)
        name = move.rstrip(b"\0").decode()
        self._relays[end.number] = Relay(end.number, inode, handle, RelayState(state), name)
        self._made.update((end.number, fd) for fd in fds)

    def _on_gone(self, end: ServedEnd) -> None:
        self._relays.pop(end.number, None)

    def find(self, inode: int) -> Relay | None:
        """Return the relay of a process's socket."""
        return next((one for one in self._relays.values() if one.inode == inode), None)

    async def _do(
        self, operation: ObjectOperation, path: Path, fd: int, *, number: int = 0, handle: int = 0
    ) -> int:
        """Have the I/O proxy run an operation on a state file; raises OSError."""
        call = Frame(
            Type.CALL,
            ObjectKind.RELAY,
            operation,
            end=number,
            result=handle,
            data=os.fsencode(path),
        )
        result = (await self._io_proxy.do_own(call, [os.dup(fd)])).result
        if result < 0:
            raise OSError(-result, f"a relay: {os.strerror(-result)}")
        return result

    # -- processes that arrive -------------------------------------------------------------------

    async def add(self, handle: int, far: int, path: Path, flags: int) -> int:
        """Return a socket that is relayed to `handle`, which `far` keeps open; raises OSError.

        The image at `path` contains the socket's state. The relay does not run until `begin`.
        """
        number = await self._do(ObjectOperation.OPEN, path, far, handle=handle)
        fd = self._made.pop(number)
        os.set_blocking(fd, not flags & os.O_NONBLOCK)
        SavedSocket.read(path).shut(fd)
        return fd

    async def bring_home(self, fd: int, path: Path, flags: int) -> int:
        """Return a socket with the bytes in transit, for a relay whose real end `fd` is here."""
        saved = SavedSocket.read(path)
        if not saved.is_empty and not await self._freeze_for_return(fd, path):
            return await self.add(0, fd, path, flags)
        back = os.dup(fd)
        pass_descriptors(back, passes=True)
        os.set_blocking(back, not flags & os.O_NONBLOCK)
        if saved.is_empty:
            saved.shut(back)
        return back

    async def _freeze_for_return(self, fd: int, path: Path) -> bool:
        """Freeze the socket's local relay until `give_back`; return whether there is a usable one.

        The source still has the bytes in transit, and delivers them if the migration fails.
        """
        relay = self.find(os.fstat(fd).st_ino)
        if not relay:
            return False
        relay.state, relay.move = RelayState.FREEZES, path.parent.name
        await self._do(ObjectOperation.FREEZE, path.with_suffix(".unused"), fd, number=relay.number)
        relay.state = RelayState.FROZEN
        poller = select.poll()
        poller.register(fd, select.POLLRDHUP)
        if poller.poll(0):  # nothing can be written to a socket after its end of file
            self._finish(relay, continues=True)
            return False
        await self._do(ObjectOperation.PREPARE_RETURN, path, fd, number=relay.number)
        return True

    async def give_back(self, move: str) -> None:
        """Resume the local relays with the bytes that a migration has brought home."""
        await self._io_proxy.wait_ready()
        for relay in self._list(move, (RelayState.FROZEN,)):
            relay.state, relay.move = RelayState.RUNS, ""
            call = Frame(Type.CALL, ObjectKind.RELAY, ObjectOperation.GIVE_BACK, end=relay.number)
            await self._io_proxy.do_own(call)

    # -- processes that leave --------------------------------------------------------------------

    async def freeze(self, relay: Relay, path: Path, near: socket.socket, halves: int) -> None:
        """Save the bytes in transit in a relay and its socket to a migration's image file.

        The socket's process is frozen, and has shut down the directions `halves`. Raises OSError.
        """
        relay.state, relay.move = RelayState.FREEZES, path.parent.name
        await self._do(ObjectOperation.FREEZE, path, near.fileno(), number=relay.number)
        relay.state = RelayState.FROZEN
        saved = SavedSocket.read(path)
        saved.take(near, halves)
        saved.write(path)

    async def settle(self, move: str, *, left: bool) -> None:
        """Resume the relays frozen for a migration, or close them if the process has left."""
        await self._io_proxy.wait_ready()
        for relay in self._list(move, (RelayState.FREEZES, RelayState.FROZEN)):
            self._finish(relay, continues=not left)

    async def begin(self, move: str, *, continues: bool) -> None:
        """Start the relays that came with a migration, or close them; resume the local ones."""
        await self.settle(move, left=False)
        for relay in self._list(move, (RelayState.RESTS,)):
            self._finish(relay, continues=continues)

    async def settle_others(self, moves: Collection[str]) -> None:
        """Settle the relays that an earlier ssid has left from all migrations but `moves`."""
        await self._io_proxy.wait_ready()
        for relay in list(self._relays.values()):
            if relay.state != RelayState.RUNS and relay.move not in moves:
                self._finish(relay, continues=relay.state != RelayState.RESTS)

    def list_used(self, owner: Cell[Body]) -> set[int]:
        """Return the descriptors of `owner` that running relays use."""
        found = set()
        for relay in self._relays.values():
            if relay.handle and relay.state == RelayState.RUNS:
                # EIO: no ghost is left.
                with contextlib.suppress(OSError):
                    body, fd = self._bodies.of(relay.handle)
                    found |= {fd} if body is owner else set()
        return found

    def _list(self, move: str, states: Collection[RelayState]) -> Sequence[Relay]:
        return [one for one in self._relays.values() if one.move == move and one.state in states]

    def _finish(self, relay: Relay, *, continues: bool) -> None:
        """Resume a relay, or drop the relay without reporting a close to any process."""
        if continues:
            relay.state, relay.move = RelayState.RUNS, ""
        operation = ObjectOperation.CONTINUE if continues else ObjectOperation.CLOSE
        call = Frame(Type.CALL, ObjectKind.RELAY, operation, end=relay.number)
        self._tasks.spawn(self._io_proxy.do_own(call))
