# SPDX-License-Identifier: GPL-2.0-or-later
"""System V shared memory: a segment is one node's memory until another node attaches it.

Then the home moves the segment into a file of the root. Each attaching node creates its own segment
with the same identifier and file (device.py). The home's segment stays until the last detach on any
node. All state is in the kernels and the folder, where a restarted ssid finds it.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import logging
import os
import struct
import time
from collections.abc import Iterable
from pathlib import Path

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call as Question
from ssi.node.ics.ics import Ics
from ssi.node.ipc import device, wishes
from ssi.node.ipc.device import Device, Segment
from ssi.node.ipc.homes import MAX_ID, IpcHomes
from ssi.node.ipc.wishes import STAT, Kind
from ssi.node.porter.porter import Porter
from ssi.node.process.caller import Caller
from ssi.node.root import SYSROOT
from ssi.node.state.objects import Home

logger = logging.getLogger(__name__)

PAGE = 4096
LINGER_S = 1.0
"""A process that was let through attaches its segment within this time."""
ASKED_S = 2.0

_ABOUT = struct.Struct("=qqqiiQ")
_ABOUT_AT = 56
"""In struct shmid64_ds: times of attachment, detachment and change, cpid, lpid, nattch."""


class Segments:
    """This node's part of the segments that several nodes have."""

    def __init__(
        self, cluster: Cluster, homes: IpcHomes, porter: Porter, asking: Asking, ics: Ics
    ) -> None:
        self._cluster = cluster
        self._homes = homes
        self._porter = porter
        self._asking = asking
        self._device: Device | None = None
        self._backing = asyncio.Lock()
        self._look = asyncio.Event()
        self._used: dict[int, float] = {}
        """By segment: when a process of any node was last let through to attach."""
        self._had: set[int] = set()
        """The segments that were here at the last check."""
        ics.serve("ipc-share", self._answer_share)
        ics.serve("ipc-attached", self._answer_attached)
        ics.serve("ipc-segments", self._answer_segments)
        ics.serve("ipc-permissions", self._answer_permissions)
        ics.serve("ipc-left", self._answer_left)
        ics.serve("ipc-segment-gone", self._answer_gone)

    @property
    def _folder(self) -> Path:
        state = self._cluster.known
        assert state
        return SYSROOT / "cluster" / f"sysv.{state.view.life}"

    def _path(self, one: Segment) -> Path:
        return self._folder / f"{one.id}-{one.inode}"

    @property
    def _kernel(self) -> Device:
        if self._device is None:
            self._device = Device()
        return self._device

    def is_shared(self, identifier: int) -> bool:
        """Tell whether a segment of this node may be another node's as well."""
        return self._kernel.find(identifier) is not None

    # -- the home --------------------------------------------------------------------------------

    async def _answer_share(self, question: Question) -> Message:
        if wire.get_text(question.body, "boot") != self._homes.own.boot:
            return {"lost": True}
        await self._cluster.wait_known()
        identifier = wire.get_int(question.body, "id", 0, MAX_ID)
        caller = Caller.load(wire.get_object(question.body, "caller"))
        about = await self._porter.do_own(wishes.control(Kind.MEMORY, identifier, STAT, caller))
        if about.result < 0:
            return {"lost": False, "error": -about.result}
        try:
            async with self._backing:
                self._used[identifier] = time.monotonic()
                one = await asyncio.to_thread(self._share, identifier, about.data)
        except OSError as error:
            if error.errno not in {errno.EINVAL, errno.EIDRM}:
                logger.warning("shared memory %d: %s", identifier, error)
            return {"lost": False, "error": _what_to_say(error)}
        return {"lost": False, "error": 0, "segment": one}

    def _share(self, identifier: int, about: bytes) -> Segment:
        """Move a segment into a file, unless already done; raises OSError."""
        if not (one := self._kernel.find(identifier)):
            size = int.from_bytes(about[48:56], "little")
            file, path = self._make_file(identifier, -(-size // PAGE) * PAGE)
            try:
                self._kernel.back(identifier, file)
            except OSError as error:
                path.unlink(missing_ok=True)
                # An earlier ssid may have moved the segment before being killed.
                if error.errno != errno.EEXIST:
                    raise
            finally:
                os.close(file)
            one = self._kernel.find(identifier)
        if one is None:
            raise OSError(errno.EIDRM, "the segment was removed")
        return one

    def _make_file(self, identifier: int, size: int) -> tuple[int, Path]:
        """Create a segment's file, with a name that identifies the segment."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._folder / f"{identifier}-new-{os.urandom(6).hex()}"
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            os.ftruncate(file, size)
            return file, path.rename(self._folder / f"{identifier}-{os.fstat(file).st_ino}")
        except OSError:
            os.close(file)
            path.unlink(missing_ok=True)
            raise

    async def complete(self, identifier: int, about: bytes) -> bytes:
        """Return the home's IPC_STAT data, merged with the figures of all other nodes."""
        if not self.is_shared(identifier):
            return about
        atime, dtime, ctime, cpid, lpid, nattch = _ABOUT.unpack_from(about, _ABOUT_AT)
        used_at = max(atime, dtime)
        for one in await self._ask_attached(identifier):
            nattch += one.nattch
            atime, dtime = max(atime, one.atime), max(dtime, one.dtime)
            if one.used_at > used_at:
                used_at, lpid = one.used_at, one.lpid
        room = bytearray(about)
        _ABOUT.pack_into(room, _ABOUT_AT, atime, dtime, ctime, cpid, lpid, nattch)
        return bytes(room)

    async def tell_permissions(self, identifier: int) -> None:
        """Send a segment's changed permissions to the other nodes, whose kernels enforce them."""
        if one := self._kernel.find(identifier):
            await self._ask_others("ipc-permissions", {"segment": one})

    async def hear_removal(self, identifier: int) -> None:
        """Spread a local segment's removal to all nodes; destroy the segment unless attached."""
        if self.is_shared(identifier):
            await self._tell_gone(identifier)
            await self._let_go(identifier)
            self._look.set()

    async def _tell_gone(self, identifier: int) -> None:
        await self._ask_others("ipc-segment-gone", {"id": identifier})

    async def _let_go(self, identifier: int) -> None:
        """Destroy a removed segment that no process has attached."""
        async with self._backing:
            one = self._kernel.find(identifier)
            if not one or not one.is_removed or one.nattch or self._is_used(identifier):
                return
            try:
                async with asyncio.timeout(ASKED_S):
                    attached = await self._ask_attached(identifier)
            except TimeoutError:
                # `_answer_share` waits for this lock, so an absent ssid is asked again later.
                self._used[identifier] = time.monotonic()
                return
            if any(other.nattch for other in attached):
                return
            # In a thread: the call may drop the last reference to a file of the root.
            await asyncio.to_thread(self._kernel.hold, identifier, held=False)
            if self._kernel.find(identifier):
                return
            await asyncio.to_thread(self._path(one).unlink, missing_ok=True)
        await self._homes.remove(Kind.MEMORY, identifier)
        await self._tell_gone(identifier)

    def _is_used(self, identifier: int) -> bool:
        return time.monotonic() < self._used.get(identifier, 0.0) + LINGER_S

    # -- the other nodes -------------------------------------------------------------------------

    async def _ask_others(self, name: str, words: Message) -> list[Message]:
        return [*(await self._asking.ask_all(self._asking.others, name, words)).values()]

    async def _ask_attached(self, identifier: int) -> list[Segment]:
        """Return a segment's state on each other node."""
        return _read(await self._ask_others("ipc-attached", {"id": identifier}))

    async def bring(self, home: Home, identifier: int, caller: Caller) -> int | None:
        """Bring a segment of `home` here if the caller has read access; return an errno.

        Return None if the node is no longer the home; raises NodeLost.
        """
        words = {"boot": home.boot, "id": identifier, "caller": caller}
        answer = await self._asking.ask(home.node, "ipc-share", words)
        if wire.get_flag(answer, "lost"):
            return None
        if error := wire.get_int(answer, "error", 0, 4095):
            return error
        one = wire.get(answer, "segment", Segment)
        self._used[identifier] = time.monotonic()
        try:
            await asyncio.to_thread(self._make, one)
        except OSError as failure:
            return _what_to_say(failure)
        self._had.add(identifier)
        if one.is_removed:
            self._look.set()
        return 0

    def _make(self, one: Segment) -> None:
        file = os.open(self._path(one), os.O_RDWR | os.O_CLOEXEC)
        try:
            os.fstat(file)  # so that the kernel knows its size
            self._kernel.make(one, file)
        finally:
            os.close(file)

    async def _answer_gone(self, question: Question) -> Message:
        """Forget a segment that its home has removed."""
        identifier = wire.get_int(question.body, "id", 0, MAX_ID)
        one = self._kernel.find(identifier)
        if one and not one.held:
            await asyncio.to_thread(device.remove, identifier)
        return {}

    async def _answer_attached(self, question: Question) -> Message:
        one = self._kernel.find(wire.get_int(question.body, "id", 0, MAX_ID))
        return {"segments": [one] if one else []}

    async def _answer_segments(self, question: Question) -> Message:
        home = wire.get(question.body, "home", Home)
        await self._cluster.wait_known()
        found = [one for one in self._kernel.list() if self._home_of(one.id) == home]
        return {"segments": found}

    async def _answer_permissions(self, question: Question) -> Message:
        one = wire.get(question.body, "segment", Segment)
        if here := self._kernel.find(one.id):
            with contextlib.suppress(OSError):
                self._kernel.make(dataclasses.replace(one, mode=one.mode | here.mode & ~0o777), 0)
        return {}

    async def _answer_left(self, _: Question) -> Message:
        self._look.set()
        return {}

    def _home_of(self, identifier: int) -> Home | None:
        return self._homes.home_of(Kind.MEMORY, identifier)

    async def take(self, dead: list[Home]) -> list[Segment]:
        """Become the home of dead nodes' segments that a live node has; return the segments."""
        found: dict[int, Segment] = {}
        nodes = [*self._asking.others, self._asking.node]
        for home in dead:
            answers = await self._asking.ask_all(nodes, "ipc-segments", {"home": home})
            for one in _read(answers.values()):
                found.setdefault(one.id, one)
        taken = []
        for one in found.values():
            try:
                await asyncio.to_thread(self._make, one)
                self._kernel.hold(one.id, held=True)
                taken.append(one)
            except OSError as error:
                logger.warning("shared memory %d: %s", one.id, error)
        return taken

    # -- unused segments -------------------------------------------------------------------------

    async def run(self) -> None:
        """Clean up unused segments and files, until cancelled."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._kernel.fd, self._hear)
        self._hear()
        try:
            # The previous ssid may have received a change without passing the change on.
            await self._ask_others("ipc-left", {})
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LINGER_S if self._used else None):
                        await self._look.wait()
                self._look.clear()
                await self._tidy()
        finally:
            loop.remove_reader(self._kernel.fd)

    def _hear(self) -> None:
        self._kernel.list()  # or the device could be read from again at once
        self._look.set()

    def look_again(self) -> None:
        """Schedule a check after nodes have gone or objects have changed their home."""
        self._look.set()

    async def _tidy(self) -> None:
        here = self._kernel.list()
        gone, self._had = self._had - {one.id for one in here}, {one.id for one in here}
        self._used = {one: when for one, when in self._used.items() if self._is_used(one)}
        for one in here:
            if not one.is_removed or one.nattch:
                continue
            if one.held:
                await self._let_go(one.id)
            elif not self._is_used(one.id):
                await asyncio.to_thread(device.remove, one.id)
        if any(self._home_of(identifier) != self._homes.own for identifier in gone):
            await self._ask_others("ipc-left", {})
        async with self._backing:
            await asyncio.to_thread(self._remove_files)

    def _remove_files(self) -> None:
        """Remove the files without a segment, which a dead node or ssid left behind."""
        with contextlib.suppress(FileNotFoundError):
            here = {self._path(one).name for one in self._kernel.list()}
            for path in self._folder.iterdir():
                home = self._home_of(int(path.name.partition("-")[0]))
                own = self._homes.is_lowest() if home is None else home == self._homes.own
                if own and path.name not in here:
                    path.unlink(missing_ok=True)


def _read(answers: Iterable[Message]) -> list[Segment]:
    return [one for each in answers for one in wire.get(each, "segments", list[Segment])]


def _what_to_say(error: OSError) -> int:
    """Return the errno for the caller of shmat."""
    match error.errno:
        case errno.EINVAL | errno.EIDRM | errno.ENOENT:
            return errno.EINVAL
        case errno.EOPNOTSUPP:
            return errno.EREMOTE
        case _:
            return errno.ENOMEM
