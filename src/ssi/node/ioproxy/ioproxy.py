# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's interface to this node's I/O proxy (native/ioproxy/main.c).

The I/O proxy survives a restart of ssid, because its open objects must. If it is killed, ssid sends
its routes and other state again to the next one.
"""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import errno
import itertools
import os
from collections.abc import Callable, Collection, Sequence

from ssi.common.addresses import node_address
from ssi.common.changes import Changes
from ssi.common.wire import Record
from ssi.node.cluster.cluster import Cluster, OnChange
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.state.objects import Home
from ssi.node.cluster.state.state import State
from ssi.node.ioproxy.frames import (
    FRAME_GHOST,
    KIND_SHIFT,
    Flag,
    Frame,
    IoProxyPeer,
    ObjectKind,
    ObjectOperation,
    RouteFlag,
    Type,
    end_of,
    pack_peers,
)
from ssi.node.ioproxy.program import IoProxyProgram, close_all

LOST = Frame(Type.ANSWER, result=-errno.EIO)
"""The answer to a call that was pending when the I/O proxy was killed."""

_OURS = 1 << 57
"""Set in the numbers of ssid's own calls, as opposed to the kernel's requests."""


class ServedEnd(Record):
    """An object of this node that another node has open."""

    kind: ObjectKind
    number: int
    about: bytes


class IoProxy:
    """Sends requests to the I/O proxy, and dispatches the frames that it sends back.

    Either side may be killed at any time. A new ssid learns the open objects from the I/O proxy's
    report, and a new I/O proxy receives the peers, routes and ghosts again.
    """

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self._cluster = cluster
        self._ics = ics
        self._program = IoProxyProgram(self._on_packet, self._lose)
        self.is_ready = False
        """Whether the I/O proxy has reported all its ends."""
        self._changes = Changes()
        self._asked: dict[tuple[int, ...], asyncio.Future[Frame]] = {}
        """The calls that the I/O proxy has not answered yet."""
        self._ids = itertools.count(int.from_bytes(os.urandom(5), "little"))
        self._channel = -1
        self._has_channel = False
        self._listener = -1
        self._routes: dict[int, Frame] = {}
        self._all_routed: dict[ObjectKind, Frame] = {}
        """The kinds for which ssid has announced every handle that has an object."""
        self._ghosts: dict[str, int] = {}
        """The PIDs of ghosts by key; 0 for a ghost that has not started yet."""
        self._closes: list[Frame] = []
        """The frames that close ghosts' descriptors, while the I/O proxy is not ready."""
        self.ends: dict[tuple[ObjectKind, int], ServedEnd] = {}
        """The objects that other nodes have open here."""
        self.on_held: dict[ObjectKind, Callable[[ServedEnd, Sequence[int]], None]] = (
            collections.defaultdict(lambda: lambda _end, fds: close_all(fds))
        )
        """Called with each end and its attached descriptors, which the callee then owns."""
        self.on_close: dict[ObjectKind, Callable[[ServedEnd], None]] = collections.defaultdict(
            lambda: lambda _: None
        )
        """Called when an end is closed."""
        self.on_request: Callable[[bytes, int], None] = lambda _packet, _value: None
        """Called with each kernel request that ssid decides, and its About flags."""
        self.on_syscall: Callable[[bytes], None] = lambda _packet: None
        """Called with each system call that ssid must decide."""
        self.on_undo: Callable[[int], None] = lambda _pid: None
        """Called with each process that begins to use SEM_UNDO on other nodes."""
        self.on_removal: dict[ObjectKind, Callable[[Frame], None]] = {}
        """Called with each removal of a local object; the removal is pending until `clear`."""
        self.on_lost: list[Callable[[], None]] = []
        """Called when the I/O proxy was killed: the kernel repeats the unanswered requests."""

    async def run(self) -> None:
        """Keep the I/O proxy running and connected, until cancelled."""
        await self._ics.wait_key()
        await self._cluster.wait_known()
        self._cluster.on_change.append(self._on_change)
        await self._program.run()

    async def wait_ready(self) -> None:
        """Wait until the I/O proxy has reported all its ends."""
        await self._changes.wait_for(lambda: self.is_ready)

    async def follow_objects(self, callback: OnChange) -> None:
        """Call `callback` with the state now, and when the objects or the membership change."""

        def on_change(before: State, now: State) -> None:
            if before.objects is not now.objects or before.view is not now.view:
                callback(before, now)

        await self.wait_ready()
        callback(State(), await self._cluster.wait_known())
        self._cluster.on_change.append(on_change)

    def home(self, node: int) -> Home:
        """Return a node in its current boot."""
        return Home(node, self._cluster.state.view.boot_of(node))

    def owner(self, node: int) -> int:
        """Return the I/O proxies' number for a node in its current boot."""
        return self.home(node).owner

    # -- peers -----------------------------------------------------------------------------------

    def _on_change(self, before: State, now: State) -> None:
        if self.is_ready and before.view.boots != now.view.boots:
            self._send_peers()

    def _send_peers(self) -> None:
        state, node, life = self._cluster.state, self._cluster.node, self._cluster.boot
        lives = state.view.boots | {node: life}
        peers = [
            IoProxyPeer(
                Home(one, boot).owner,
                node_address(one),
                self._ics.sign(f"porter {life} {boot}"),
                self._ics.sign(f"porter {boot} {life}"),
            )
            for one, boot in sorted(lives.items(), key=lambda each: each[0] != node)
        ]
        self._send(Frame(Type.PEERS, data=pack_peers(peers)))

    # -- the kernel ------------------------------------------------------------------------------

    def give_channel(self, fd: int) -> None:
        """Give the I/O proxy `fd`, the channel for the requests of /dev/ssi."""
        self._channel = fd
        self._send_channel()

    def _send_channel(self) -> None:
        """Send the channel unless an earlier ssid did: the kernel would repeat its requests."""
        if self.is_ready and self._channel >= 0 and not self._has_channel:
            self._program.send(Frame(Type.CHANNEL).pack(), [os.dup(self._channel)])
            self._has_channel = True

    def give_listener(self, fd: int) -> None:
        """Give the I/O proxy `fd`, the listener for the system calls that the kernel holds."""
        self._listener = fd
        self._send_listener()

    def _send_listener(self) -> None:
        if self.is_ready and self._listener >= 0:
            self._program.send(Frame(Type.LISTENER).pack(), [os.dup(self._listener)])

    def end_syscall(self, number: int) -> None:
        """Notify the I/O proxy that ssid has answered a system call."""
        self._send(Frame(Type.JUDGED, id=number))

    def clear(self, removal: Frame) -> None:
        """Notify the I/O proxy that all other nodes have forgotten a removed object."""
        self._send(Frame(Type.CLEARED, removal.kind, end=removal.end))

    def reply(self, unique: int, packet: bytes) -> None:
        """Answer a request of the kernel."""
        self._send(Frame(Type.REPLY, id=unique, data=packet))

    def route(self, handle: int, owner: int, end: int, flags: int = 0) -> None:
        """Point a handle of /dev/ssi at the object `end` of a node, with RouteFlag `flags`."""
        self._routes[handle] = frame = Frame(
            Type.ROUTE, id=handle, owner=owner, end=end, flags=flags
        )
        if self.is_ready:
            self._send(frame)

    def remove_route(self, handle: int) -> None:
        """Forget a closed handle."""
        if self._routes.pop(handle, None) and self.is_ready:
            self._send(Frame(Type.ROUTE, id=handle))

    def end_routes(self, kind: ObjectKind) -> None:
        """Make the I/O proxy forget the handles of a kind that this ssid has not announced."""
        self._all_routed[kind] = frame = Frame(
            Type.ROUTE, id=kind << KIND_SHIFT, flags=RouteFlag.ALL
        )
        if self.is_ready:
            self._send(frame)

    def share_ghost(self, key: str, pid: int, kept: Collection[int] = ()) -> None:
        """Let other nodes use the descriptors of the ghost `pid`; 0 if not started yet.

        With `kept` the I/O proxy closes the other descriptors.
        """
        if self._ghosts.get(key) == pid and not kept:
            return
        self._ghosts[key] = pid
        if self.is_ready or kept:
            data = b"".join(fd.to_bytes(4, "little") for fd in kept)
            self._send_file(end_of(key, FRAME_GHOST), ObjectOperation.OPEN, pid, data)

    def _send_file(
        self, end: int, operation: ObjectOperation, pid: int = 0, data: bytes = b""
    ) -> None:
        call = Frame(
            Type.CALL, ObjectKind.FILE, operation, id=self._next(), end=end, value=pid, data=data
        )
        if self.is_ready:
            self._send(call)
        else:
            self._closes.append(call)

    def close_descriptor(self, key: str, fd: int) -> None:
        """Close the I/O proxy's duplicate of a ghost's descriptor that is no longer used."""
        self._send_file(end_of(key, fd), ObjectOperation.CLOSE)

    def forget_ghost(self, key: str) -> None:
        """Close the I/O proxy's duplicates of all descriptors of a ghost."""
        if self._ghosts.pop(key, None) is not None:
            self.close_descriptor(key, FRAME_GHOST)

    # -- calls -----------------------------------------------------------------------------------

    async def do(self, owner: int, number: int, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Perform a call on a local object for another node, and close `fds`.

        A call with the same owner, kind and number gets the same answer.
        """
        call = dataclasses.replace(call, owner=owner, id=number)
        return await self._ask(call, fds)

    async def do_for(self, owner: int, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Perform a repeatable call on a local object for another node."""
        flags = call.flags | Flag.FORGOTTEN
        return await self.do(owner, self._next(), dataclasses.replace(call, flags=flags), fds)

    async def do_own(self, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Perform a repeatable call on a local object."""
        return await self.do_for(Home(self._cluster.node, self._cluster.boot).owner, call, fds)

    async def settle(self) -> None:
        """Return when the I/O proxy has handled all frames sent so far."""
        await self.do_own(Frame(Type.CALL, ObjectKind.IPC, ObjectOperation.ENDED))

    async def ask(self, owner: int, call: Frame, number: int = 0) -> Frame:
        """Perform a call on a remote object; a `number` lets the caller cancel the call."""
        flags = call.flags | Flag.THERE
        number = number or self._next()
        return await self._ask(dataclasses.replace(call, owner=owner, id=number, flags=flags))

    def cancel_there(self, owner: int, kind: ObjectKind, number: int) -> None:
        """Cancel a call that is pending on another node."""
        self._send(Frame(Type.CANCEL, kind, flags=Flag.THERE, owner=owner, id=number))

    def forget_there(self, owner: int, kind: ObjectKind, number: int) -> None:
        """Confirm receipt of the answer to a call with Flag.KEPT."""
        self._send(Frame(Type.DONE, kind, flags=Flag.THERE, owner=owner, id=number))

    async def _ask(self, call: Frame, fds: Sequence[int] = ()) -> Frame:
        try:
            await self.wait_ready()
        except asyncio.CancelledError:
            close_all(fds)
            raise
        key = _key_of(call)
        if key in self._asked:
            close_all(fds)
        else:
            self._asked[key] = asyncio.get_running_loop().create_future()
            self._program.send(call.pack(), fds)
        # Another task may await the same answer, if the caller has repeated the call.
        return await asyncio.shield(self._asked[key])

    def _answer(self, key: tuple[int, ...], answer: Frame) -> None:
        asked = self._asked.pop(key, None)
        if asked and not asked.done():
            asked.set_result(answer)

    async def close(self, owner: int, kind: ObjectKind, end: int) -> None:
        """Close a remote object that this node has open, and wait for the close."""
        await self.ask(owner, Frame(Type.CALL, kind, ObjectOperation.CLOSE, end=end))

    async def close_for(self, owner: int, kind: ObjectKind, end: int) -> None:
        """Close a local object that another node has open."""
        await self.do(owner, self._next(), Frame(Type.CALL, kind, ObjectOperation.CLOSE, end=end))

    def cancel(self, owner: int, kind: ObjectKind, number: int) -> None:
        """Cancel a call that the I/O proxy performs here for another node."""
        self._send(Frame(Type.CANCEL, kind, owner=owner, id=number))

    def _next(self) -> int:
        return _OURS | next(self._ids)

    def _send(self, frame: Frame) -> None:
        self._program.send(frame.pack())

    # -- frames from the I/O proxy ---------------------------------------------------------------

    def _on_packet(self, packet: bytes, fds: Sequence[int]) -> None:
        frame = Frame.unpack(packet)
        if frame.type == Type.HELD:
            end = ServedEnd(frame.kind, frame.end, frame.data)
            self.ends[frame.kind, frame.end] = end
            self.on_held[frame.kind](end, fds)
            return
        close_all(fds)
        match frame.type:
            case Type.ANSWER:
                self._answer(_key_of(frame), frame)
            case Type.REQUEST:
                self.on_request(frame.data, frame.value)
            case Type.SYSCALL:
                self.on_syscall(frame.data)
            case Type.UNDOES:
                self.on_undo(frame.value)
            case Type.REMOVED:
                self.on_removal[frame.kind](frame)
            case Type.GONE:
                if closed := self.ends.pop((frame.kind, frame.end), None):
                    self.on_close[frame.kind](closed)
            case Type.LISTED:
                self._has_channel = bool(frame.value)
                self._on_ready()

    def _on_ready(self) -> None:
        """Send a newly connected I/O proxy all the state that an earlier I/O proxy knew."""
        self.is_ready = True
        self._changes.notify()
        self._send_peers()
        closes, self._closes = self._closes, []
        for frame in (*self._routes.values(), *self._all_routed.values(), *closes):
            self._send(frame)
        for key, pid in self._ghosts.items():
            self._send_file(end_of(key, FRAME_GHOST), ObjectOperation.OPEN, pid)
        self._send_channel()
        self._send_listener()

    def _lose(self) -> None:
        """Handle the I/O proxy's exit, which closes all objects that other nodes had open."""
        self.is_ready = False
        closed, self.ends = self.ends, {}
        for end in closed.values():
            self.on_close[end.kind](end)
        for key in [*self._asked]:
            self._answer(key, LOST)
        for callback in self.on_lost:
            callback()


def _key_of(frame: Frame) -> tuple[int, ...]:
    """Return the key that matches an answer to its call; a repeated call has the same key."""
    return frame.owner, frame.flags & Flag.THERE, frame.kind, frame.id
