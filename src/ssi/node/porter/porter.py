# SPDX-License-Identifier: GPL-2.0-or-later
"""The porter of this node, as its daemon orders it about (native/porter/porter.c).

It outlives this daemon, as what it has must. What it was told it is told again when it was killed.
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
from ssi.node.cluster import Cluster, OnChange
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import (
    FRAME_GHOST,
    KIND_SHIFT,
    Flag,
    Frame,
    Kind,
    Lead,
    Operation,
    Peer,
    Type,
    end_of,
    pack_peers,
)
from ssi.node.porter.program import Program, close_all
from ssi.node.state.objects import Home
from ssi.node.state.state import State

LOST = Frame(Type.ANSWER, result=-errno.EIO)
"""The answer of one that was killed."""

_OURS = 1 << 57
"""Set in the numbers of what this daemon wants, not the kernel."""


@dataclasses.dataclass(frozen=True, slots=True)
class End:
    """An object of this node that another one has open."""

    kind: Kind
    owner: int
    number: int
    about: bytes


class Porter:
    """Orders to it, and what it says."""

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self._cluster = cluster
        self._ics = ics
        self._program = Program()
        self._program.on_packet = self._hear
        self._program.on_lost = self._lose
        self._asked: dict[tuple[int, ...], asyncio.Future[Frame]] = {}
        """What it has not answered yet."""
        self._ids = itertools.count(int.from_bytes(os.urandom(5), "little"))
        self._channel = -1
        self._has_channel = False
        self._listener = -1
        self._leads: dict[int, Frame] = {}
        self._all_told: dict[Kind, Frame] = {}
        """Kinds of which all handles have been told that lead anywhere."""
        self._ghosts: dict[str, int] = {}
        """Their processes, by what they are called; 0 for one that is to come."""
        self._lost_ghosts: set[str] = set()
        """The porter may know them, and has not heard yet that they are none."""
        self.ends: dict[tuple[Kind, int], End] = {}
        """What others have open here."""
        self.on_held: dict[Kind, Callable[[End, Sequence[int]], None]] = collections.defaultdict(
            lambda: lambda _end, fds: close_all(fds)
        )
        """Called with each of them, and the descriptors that come along, which are the callee's."""
        self.on_close: dict[Kind, Callable[[End], None]] = collections.defaultdict(
            lambda: lambda _: None
        )
        """Called when one of them is closed."""
        self.on_request: Callable[[bytes, int], None] = lambda _packet, _value: None
        """Called with each request of the kernel that is for this daemon to decide, and About."""
        self.on_syscall: Callable[[bytes], None] = lambda _packet: None
        """Called with each system call that is for this daemon to judge."""
        self.on_undo: Callable[[int], None] = lambda _pid: None
        """Called with each process that begins to use SEM_UNDO on other nodes."""
        self.on_removal: dict[Kind, Callable[[Frame], None]] = {}
        """Called with objects of this node that are removed, until that is `clear`ed."""
        self.on_lost: Callable[[], None] = lambda: None
        """Called when the porter was killed: the kernel repeats what it had not answered."""

    async def run(self) -> None:
        """Keep it running, and connected, until cancelled."""
        await self._ics.wait_key()
        await self._cluster.wait_known()
        self._cluster.on_change.append(self._hear_changes)
        await self._program.run()

    async def wait_told(self) -> None:
        """Wait until all that it has is known."""
        await self._program.wait_told()

    async def follow_objects(self, hear: OnChange) -> None:
        """Have `hear` called with what there is, and when objects or the view have changed."""

        def hear_change(before: State, now: State) -> None:
            if before.objects is not now.objects or before.view is not now.view:
                hear(before, now)

        await self.wait_told()
        hear(State(), await self._cluster.wait_known())
        self._cluster.on_change.append(hear_change)

    @property
    def is_told(self) -> bool:
        """Whether all that it has is known."""
        return self._program.is_told

    def home(self, node: int) -> Home:
        """Return the present life of a node."""
        state = self._cluster.known
        return Home(node, state.view.boot_of(node) if state else "")

    def owner(self, node: int) -> int:
        """Return what porters call the present life of a node."""
        return self.home(node).owner

    # -- who is there ----------------------------------------------------------------------------

    def _hear_changes(self, before: State, now: State) -> None:
        if before.view is not now.view and self.is_told:
            self._tell_peers()

    def _tell_peers(self) -> None:
        state, node, life = self._cluster.known, self._cluster.node, self._cluster.boot
        assert state
        lives = {one: state.view.boot_of(one) for one in state.view.alive} | {node: life}
        peers = [
            Peer(
                Home(one, boot).owner, node_address(one),
                self._ics.sign(f"porter {life} {boot}"), self._ics.sign(f"porter {boot} {life}"),
            )
            for one, boot in sorted(lives.items(), key=lambda each: each[0] != node)
        ]  # fmt: skip
        self._send(Frame(Type.PEERS, data=pack_peers(peers)))

    # -- the kernel ------------------------------------------------------------------------------

    def give_channel(self, fd: int) -> None:
        """Have it take the requests of /dev/ssi, of which `fd` is the channel."""
        self._channel = fd
        if self.is_told:
            self._send_channel()

    def _send_channel(self) -> None:
        """Send it, unless a daemon before this one has: the kernel would repeat its requests."""
        if self._channel >= 0 and not self._has_channel:
            self._program.send(Frame(Type.CHANNEL).pack(), [os.dup(self._channel)])
            self._has_channel = True

    def give_listener(self, fd: int) -> None:
        """Have it take the system calls that the kernel holds, of which `fd` tells."""
        self._listener = fd
        if self.is_told:
            self._send_listener()

    def _send_listener(self) -> None:
        if self._listener >= 0:
            self._program.send(Frame(Type.LISTENER).pack(), [os.dup(self._listener)])

    def end_syscall(self, number: int) -> None:
        """The kernel has been told what becomes of a system call."""
        self._send(Frame(Type.JUDGED, id=number))

    def clear(self, removal: Frame) -> None:
        """No other node knows an object any more that was removed."""
        self._send(Frame(Type.CLEARED, removal.kind, end=removal.end))

    def reply(self, unique: int, packet: bytes) -> None:
        """Answer a request of the kernel."""
        self._send(Frame(Type.REPLY, id=unique, data=packet))

    def lead(self, handle: int, owner: int, end: int, flags: int = 0) -> None:
        """Have a handle of /dev/ssi lead to what a node calls `end`; `flags` are a Lead's."""
        self._leads[handle] = frame = Frame(Type.LEAD, id=handle, owner=owner, end=end, flags=flags)
        if self.is_told:
            self._send(frame)

    def lead_nowhere(self, handle: int) -> None:
        """Forget a handle: it is closed."""
        if self._leads.pop(handle, None) and self.is_told:
            self._send(Frame(Type.LEAD, id=handle))

    def end_leads(self, kind: Kind) -> None:
        """Have handles of a kind lead nowhere, but for those that this daemon has told."""
        self._all_told[kind] = frame = Frame(Type.LEAD, id=kind << KIND_SHIFT, flags=Lead.ALL)
        if self.is_told:
            self._send(frame)

    def tell_ghost(self, key: str, pid: int, kept: Collection[int] = ()) -> None:
        """Let other nodes use a ghost's descriptors: those of process `pid`, 0 if it is to come.

        With `kept` the others are closed.
        """
        if self._ghosts.get(key) == pid and not kept:
            return
        self._ghosts[key] = pid
        if self.is_told:
            data = b"".join(fd.to_bytes(4, "little") for fd in kept)
            self._send_ghost(key, Operation.OPEN, pid, data)

    def _send_ghost(self, key: str, operation: Operation, pid: int = 0, data: bytes = b"") -> None:
        end = end_of(key, FRAME_GHOST)
        self._send(
            Frame(Type.CALL, Kind.FILE, operation, id=self._next(), end=end, value=pid, data=data)
        )

    def close_descriptor(self, key: str, fd: int) -> None:
        """Nobody uses one of a ghost's descriptors any more."""
        if self.is_told:
            end = end_of(key, fd)
            self._send(Frame(Type.CALL, Kind.FILE, Operation.CLOSE, id=self._next(), end=end))

    def forget_ghost(self, key: str) -> None:
        """Nobody uses any."""
        if self._ghosts.pop(key, None) is None:
            return
        if self.is_told:
            self._send_ghost(key, Operation.CLOSE)
        else:
            self._lost_ghosts.add(key)

    # -- calls -----------------------------------------------------------------------------------

    async def do(self, owner: int, number: int, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Do something to an object of this node in the name of another one.

        The same owner, kind and number again have the same answer. Descriptors are closed.
        """
        call = dataclasses.replace(call, type=Type.CALL, owner=owner, id=number)
        return await self._ask(call, fds)

    async def do_for(self, owner: int, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Do something to an object of this node, for another one, that may be done twice."""
        flags = call.flags | Flag.FORGOTTEN
        return await self.do(owner, self._next(), dataclasses.replace(call, flags=flags), fds)

    async def do_own(self, call: Frame, fds: Sequence[int] = ()) -> Frame:
        """Do something to an object of this node that may be done twice."""
        return await self.do_for(Home(self._cluster.node, self._cluster.boot).owner, call, fds)

    async def settle(self) -> None:
        """Return when it has heard all that it was told."""
        await self.do_own(Frame(Type.CALL, Kind.IPC, Operation.ENDED))

    async def ask(self, owner: int, call: Frame, number: int = 0) -> Frame:
        """Do something to an object of another node, by a number if it is to be cancelled."""
        flags = call.flags | Flag.THERE
        number = number or self._next()
        return await self._ask(
            dataclasses.replace(call, type=Type.CALL, owner=owner, id=number, flags=flags)
        )

    def cancel_there(self, owner: int, kind: Kind, number: int) -> None:
        """Have something end soon that another node has been asked for."""
        self._send(Frame(Type.CANCEL, kind, flags=Flag.THERE, owner=owner, id=number))

    def forget_there(self, owner: int, kind: Kind, number: int) -> None:
        """The answer to a call with Flag.KEPT has arrived."""
        self._send(Frame(Type.DONE, kind, flags=Flag.THERE, owner=owner, id=number))

    async def _ask(self, call: Frame, fds: Sequence[int] = ()) -> Frame:
        try:
            await self.wait_told()
        except asyncio.CancelledError:
            close_all(fds)
            raise
        key = _key_of(call)
        if key in self._asked:
            close_all(fds)
        else:
            self._asked[key] = asyncio.get_running_loop().create_future()
            self._program.send(call.pack(), fds)
        # Another may wait for it: who asked first has asked again.
        return await asyncio.shield(self._asked[key])

    def _answer(self, key: tuple[int, ...], answer: Frame) -> None:
        asked = self._asked.pop(key, None)
        if asked and not asked.done():
            asked.set_result(answer)

    async def close(self, owner: int, kind: Kind, end: int) -> None:
        """Close an object that this node has open on another one; return when it is closed."""
        await self.ask(owner, Frame(Type.CALL, kind, Operation.CLOSE, end=end))

    async def close_for(self, owner: int, kind: Kind, end: int) -> None:
        """Close an object of this node that another one has open."""
        await self.do(owner, self._next(), Frame(Type.CALL, kind, Operation.CLOSE, end=end))

    def cancel(self, owner: int, kind: Kind, number: int) -> None:
        """Have something end soon that is done here in the name of another node."""
        self._send(Frame(Type.CANCEL, kind, owner=owner, id=number))

    def _next(self) -> int:
        return _OURS | next(self._ids)

    def _send(self, frame: Frame) -> None:
        self._program.send(frame.pack())

    # -- what it says ----------------------------------------------------------------------------

    def _hear(self, packet: bytes, fds: Sequence[int]) -> None:
        frame = Frame.unpack(packet)
        if frame.type == Type.HELD:
            end = End(frame.kind, frame.owner, frame.end, frame.data)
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
            case Type.TOLD:
                self._has_channel = bool(frame.value)
                self._begin()

    def _begin(self) -> None:
        """Tell it what it is to know, all that a porter before it knew."""
        self._tell_peers()
        for frame in (*self._leads.values(), *self._all_told.values()):
            self._send(frame)
        for key, pid in self._ghosts.items():
            self._send_ghost(key, Operation.OPEN, pid)
        while self._lost_ghosts:
            self._send_ghost(self._lost_ghosts.pop(), Operation.CLOSE)
        self._send_channel()
        self._program.tell()
        self._send_listener()

    def _lose(self) -> None:
        """It was killed, and all that others had open with it."""
        closed, self.ends = self.ends, {}
        for end in closed.values():
            self.on_close[end.kind](end)
        for key in [*self._asked]:
            self._answer(key, LOST)
        self.on_lost()


def _key_of(frame: Frame) -> tuple[int, ...]:
    """Return what an answer is known by: who asks the same again has the same."""
    return frame.owner, frame.flags & Flag.THERE, frame.kind, frame.id
