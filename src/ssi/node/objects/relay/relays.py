# SPDX-License-Identifier: GPL-2.0-or-later
"""Sockets of processes here whose other ends stayed where they were made.

On this node such a socket is one end of a real pair. The porter has the other end, and carries the
bytes (native/porter/relays.c). The ghost or remnant makes the calls at the far end, as for any
descriptor that stayed.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import os
import socket
import struct
from collections.abc import Collection, Sequence
from pathlib import Path

from ssi.node.base.tasks import Tasks
from ssi.node.objects.relay.saved import SavedSocket, pass_descriptors
from ssi.node.porter.frames import Frame, ObjectKind, ObjectOperation, Type
from ssi.node.porter.porter import Porter, ServedEnd
from ssi.node.process.bodies import Bodies
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.table import Cell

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
    """One socket here."""

    number: int
    inode: int
    """The process's end."""
    handle: int
    """The handle of the far end; 0 if the far end is on this node too."""
    state: RelayState
    move: str
    """The move for which the relay rests or is frozen."""


class Relays:
    """The relays of this node."""

    def __init__(self, porter: Porter, bodies: Bodies) -> None:
        self._porter = porter
        self._bodies = bodies
        self._tasks = Tasks()
        self._relays: dict[int, Relay] = {}
        """All relays, by their numbers."""
        self._made: dict[int, int] = {}
        """The sockets of new relays."""
        porter.on_held[ObjectKind.RELAY] = self._on_held
        porter.on_close[ObjectKind.RELAY] = self._on_gone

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
        """Have the porter run an operation on a state file; return the result or raise OSError."""
        call = Frame(
            Type.CALL,
            ObjectKind.RELAY,
            operation,
            end=number,
            result=handle,
            data=os.fsencode(path),
        )
        result = (await self._porter.do_own(call, [os.dup(fd)])).result
        if result < 0:
            raise OSError(-result, f"a relay: {os.strerror(-result)}")
        return result

    # -- processes that come ---------------------------------------------------------------------

    async def add(self, handle: int, far: int, path: Path, flags: int) -> int:
        """Return a socket that has the handle's far end, which `far` keeps open; raises OSError.

        The image at `path` has the socket's state. The relay rests until `begin`.
        """
        number = await self._do(ObjectOperation.OPEN, path, far, handle=handle)
        fd = self._made.pop(number)
        os.set_blocking(fd, not flags & os.O_NONBLOCK)
        SavedSocket.read(path).shut(fd)
        return fd

    async def bring_home(self, fd: int, path: Path, flags: int) -> int:
        """Return a socket with the bytes in transit, for a relay whose real end `fd` is here."""
        saved = SavedSocket.read(path)
        inode = os.fstat(fd).st_ino
        if saved.is_empty:
            back = os.dup(fd)
        elif relay := self.find(inode):
            await self._do(ObjectOperation.GIVE_BACK, path, fd, number=relay.number)
            back = os.dup(fd)
        else:
            return await self.add(0, fd, path, flags)
        pass_descriptors(back, passes=True)
        os.set_blocking(back, not flags & os.O_NONBLOCK)
        saved.shut(back)
        return back

    # -- processes that leave --------------------------------------------------------------------

    async def freeze(self, relay: Relay, path: Path, near: socket.socket, halves: int) -> None:
        """Write the bytes in transit in a relay and in its socket into an image of a move.

        The socket's process is frozen, and has shut these halves. Raises OSError.
        """
        relay.state, relay.move = RelayState.FREEZES, path.parent.name
        await self._do(ObjectOperation.FREEZE, path, near.fileno(), number=relay.number)
        relay.state = RelayState.FROZEN
        saved = SavedSocket.read(path)
        saved.take(near, halves)
        saved.write(path)

    async def settle(self, move: str, *, left: bool) -> None:
        """Resume the relays that were frozen for a move, or close them if the process has left."""
        await self._porter.wait_ready()
        for relay in self._list(move, (RelayState.FREEZES, RelayState.FROZEN)):
            self._finish(relay, continues=not left)

    async def begin(self, move: str, *, continues: bool) -> None:
        """Start the relays that came with a move, or close them all."""
        await self._porter.wait_ready()
        for relay in self._list(move, (RelayState.RESTS,)):
            self._finish(relay, continues=continues)

    async def settle_others(self, moves: Collection[str]) -> None:
        """Settle the relays that an earlier ssid has left from all moves but `moves`."""
        await self._porter.wait_ready()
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
        self._tasks.spawn(self._porter.do_own(call))
