# SPDX-License-Identifier: GPL-2.0-or-later
"""Stand-ins: processes here that have the PIDs of parents and leaders that are on other nodes.

Bodies are born below stand-ins, so the kernel itself answers getppid(), getsid() and getpgid().
A stand-in is a fork of a visitors' stand-in, or of another stand-in of the same session.
A visitors' stand-in is a fork of the launcher, and stands for no process. Its mount namespace has
another node's /dev; each node whose /dev a process here uses has one visitors' stand-in. A stand-in
lasts a little longer than its last user, because a shell's next command needs the same stand-in.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import signal
import socket
from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.node.base import features
from ssi.node.base.pids import any_pid, origin_of
from ssi.node.base.tasks import Tasks
from ssi.node.process.jobcontrol import list_group, session_of
from ssi.node.userland.launcher import LEADS, STAYS, Launcher, Program

logger = logging.getLogger(__name__)

DIRECTORY = Path("/run/ssi/standins")
PREFIX = "standin."
VISITORS = "visitors."
LINGER_S = 30.0

SHOWN_S = 30.0
"""From the daemon's start until there is a /devfs."""
START_S = 20.0
END_S = 1.0
"""A stand-in that has not ended by then is killed."""
KILLED_S = 10.0

T = TypeVar("T")


def home_directory(node: int) -> str:
    """Return the directory that is /dev for a node's processes that run on other nodes."""
    return f"/devfs/.home{node}"


class StandIn:
    """ssid's record of one stand-in."""

    def __init__(self, pid: int, client: Launcher, above: StandIn | None, devices: int = 0) -> None:
        self.pid = pid
        self.devices = devices
        """The node whose /dev the stand-in's children have."""
        self.client = client
        self.users: set[object] = set()
        """The bodies and stand-ins that are forked from this stand-in."""
        self.above = above
        self.ending: asyncio.TimerHandle | None = None


class StandIns:
    """All stand-ins of this node."""

    def __init__(self, node: int, launcher: Launcher, directory: Path = DIRECTORY) -> None:
        self._node = node
        self._launcher = launcher
        self._directory = directory
        self._all: dict[int, StandIn] = {}
        self._visitors: dict[int, Launcher] = {}
        """The parents of bodies that have no other stand-in, by the node whose /dev they have."""
        self.devices_shown = asyncio.Event()
        """Set once /devfs exists, from which the visitors' stand-ins take /dev."""
        self.on_change: Callable[[str, int], None] = lambda _key, _status: None
        """Called when a child of any stand-in stops, continues or ends (Launcher.on_change)."""
        self.on_end: Callable[[int], None] = lambda _pid: None
        """Called with the PID of a stand-in that ends, or has been killed."""
        self._starting: set[object] = set()
        """The users that have a stand-in, and no process yet."""
        self._starts = Changes()
        self._lock = asyncio.Lock()
        """Each wait under this lock has a timeout: every process that comes needs a stand-in."""
        self._tasks = Tasks()

    async def _in_turn(self, work: Coroutine[Any, Any, T], *, ends: int = 0) -> T:
        """Run `work` under the lock, and to its end, once no start needs the stand-in `ends`."""

        def is_free() -> bool:
            return ends not in self._all or self._starting.isdisjoint(self._all[ends].users)

        async def do() -> T:
            while True:
                await self._starts.wait_for(is_free)
                async with self._lock:
                    if is_free():
                        return await work

        return await self._tasks.finish(do())

    def __contains__(self, pid: object) -> bool:
        return pid in self._all or pid in self.visitors

    @property
    def visitors(self) -> set[int]:
        """The PIDs of the visitors' stand-ins."""
        return {client.pid for client in self._visitors.values()}

    @property
    def pids(self) -> set[int]:
        """The PIDs of all stand-ins."""
        return {*self._all, *self.visitors}

    def _make_client(self, path: Path) -> Launcher:
        client = Launcher(self._node, path)
        client.on_change = self.on_change
        return client

    def parent_of(self, above: StandIn | None, devices: int) -> Launcher:
        """Return the client of `above`, or of the visitors' stand-in if `above` is None."""
        return above.client if above else self._visitors.get(devices, self._launcher)

    def devices_of(self, pid: int) -> int:
        """Return the node whose /dev a process here has; raises OSError."""
        space = _mounts_of(pid)
        for node, client in self._visitors.items():
            with contextlib.suppress(OSError):
                if _mounts_of(client.pid) == space:
                    return node
        return self._node

    async def _have_visitors(self, devices: int) -> Launcher:
        """Find or start the visitors' stand-in for a node's /dev; raises OSError, SsiError."""
        if devices not in self._visitors:
            program = Program([], {}, cwd=home_directory(devices), visitors=bool(features.MOUNTS))
            self._visitors[devices] = await self._start(
                self._launcher, f"{VISITORS}{devices}", program
            )
        return self._visitors[devices]

    async def take_over(self) -> None:
        """Take over the previous ssid's stand-ins."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        await self._launcher.wait_connected()
        for path in sorted(self._directory.iterdir()):
            client = self._make_client(path)
            try:
                async with asyncio.timeout(START_S):
                    await client.connect()
            except OSError:
                client.close()
                _kill(client.pid)
                path.unlink()
                continue
            if path.name.startswith(VISITORS):
                self._visitors[int(path.name.removeprefix(VISITORS))] = client
            else:
                self._add(StandIn(int(path.name), client, None))
        for one in self._all.values():
            with contextlib.suppress(OSError):
                one.devices = self.devices_of(one.pid)
            for key in one.client.keys:
                if key.startswith(PREFIX) and (below := self._all.get(_pid_of(key))):
                    below.above = one
                    one.users.add(below)

    def _add(self, one: StandIn) -> None:
        self._all[one.pid] = one
        self._tasks.spawn(self._end_if_killed(one, one.client))

    async def _end_if_killed(self, one: StandIn, client: Launcher) -> None:
        await client.wait_gone()
        async with self._lock:
            if one.client is client:
                await self._end(one)

    def end_unused(self) -> None:
        """Schedule the end of the stand-ins that have no registered user."""
        for one in self._all.values():
            self._consider(one)

    def find(self, pid: int) -> StandIn | None:
        """Return the stand-in with that PID."""
        return self._all.get(pid)

    async def use(
        self, user: object, parents: Sequence[int], session: int, group: int, devices: int
    ) -> StandIn | None:
        """Return the stand-in below which `user` is to be born; None for the visitors' stand-in.

        `parents` are the ancestors of `user` that matter, nearest first. The visitors' stand-in
        replaces a parent whose PID is in no node's range (each node has such PIDs for itself), or
        is taken here. `devices` is the node whose /dev `user` has; a whole session has the same
        /dev. The stand-in stays until `note_start` or `leave`. Raises OSError or SsiError if there
        is no place at all.
        """
        try:
            async with asyncio.timeout(SHOWN_S):
                await self.devices_shown.wait()
        except TimeoutError as error:
            raise SsiError(f"node{self._node} has no /devfs yet") from error
        self._starting.add(user)
        return await self._in_turn(self._use(user, parents, session, group, devices))

    def note_start(self, user: object) -> None:
        """Record that the start of `user` is over."""
        self._starting.discard(user)
        self._starts.notify()

    async def _use(
        self, user: object, parents: Sequence[int], session: int, group: int, devices: int
    ) -> StandIn | None:
        await self._have_visitors(devices)
        try:
            parent = parents[0]
            one = await self._find(parent, session, devices, parents) if origin_of(parent) else None
            if one and group != one.pid:
                await self._have_group(user, group, session, devices, parents)
        except (OSError, SsiError) as error:
            logger.warning("no stand-in for %d of session %d: %s", parents[0], session, error)
            return None
        if one:
            one.users.add(user)
        return one

    async def _have_group(
        self, user: object, group: int, session: int, devices: int, parents: Sequence[int] = ()
    ) -> None:
        """Have a group here that `user` is to join; raises OSError, SsiError."""
        if group not in {0, session} and not self._is_here(group, session):
            leader = await self._find(group, session, devices, parents)
            leader.users.add(user)

    def _is_here(self, group: int, session: int) -> bool:
        """Return whether processes have brought a group here, without a stand-in of its leader."""
        members = [] if group in self._all else list_group(group)
        return any(session_of(pid) == session for pid in members)

    async def _find(
        self, pid: int, session: int, devices: int, parents: Sequence[int] = ()
    ) -> StandIn:
        if one := self._all.get(pid):
            if one.ending:
                one.ending.cancel()
                one.ending = None
            return one
        above = None
        if pid != session and origin_of(session):
            above = await self._find(
                self._find_above(pid, session, parents), session, devices, parents
            )
        one = await self._make(pid, session, above, devices)
        self._add(one)
        if above:
            above.users.add(one)
        return one

    def _find_above(self, pid: int, session: int, parents: Sequence[int]) -> int:
        """Return the parent for a stand-in, which the real process may replace later."""
        known = dict(itertools.pairwise(parents))
        above = known.get(pid, session)
        # A process that is here itself has no stand-in.
        return above if above in self._all or not Path(f"/proc/{above}").exists() else session

    async def _make(self, pid: int, session: int, above: StandIn | None, devices: int) -> StandIn:
        launcher = self.parent_of(above, devices)
        program = Program(
            [], {}, pid=pid, session=pid == session or above is None,
            # A stand-in that is no leader is in the session's own group: no call asks for that.
            group=LEADS if above else STAYS,
        )  # fmt: skip
        client = await self._start(launcher, str(pid), program)
        return StandIn(pid, client, above, above.devices if above else devices)

    async def _start(self, launcher: Launcher, name: str, program: Program) -> Launcher:
        """Start a stand-in, and return its client; raises OSError, SsiError."""
        path, key = self._directory / name, PREFIX + name
        path.unlink(missing_ok=True)
        client = self._make_client(path)
        try:
            async with asyncio.timeout(START_S):
                with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
                    listener.bind(os.fspath(path))
                    listener.listen()
                    with any_pid(self._node, program.pid):
                        await launcher.start(key, program, [listener.fileno()])
                await client.connect()
        except (OSError, SsiError) as error:
            client.close()
            _kill(launcher.pid_of(key))
            await self._wait_end(launcher, key, timeout_s=KILLED_S)
            if isinstance(error, TimeoutError):
                raise SsiError(f"stand-in {name} does not answer") from error
            raise
        return client

    @staticmethod
    async def _wait_end(parent: Launcher, key: str, *, timeout_s: float) -> bool:
        """Wait for a stand-in's end, and have `parent` forget the key; False on a timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                await parent.wait(key)
        except TimeoutError:
            return False
        parent.forget(key)
        return True

    def leave(self, user: object) -> None:
        """Remove `user` from the users of all stand-ins."""
        self.note_start(user)
        for one in self._all.values():
            if user in one.users:
                one.users.discard(user)
                self._consider(one)

    def _consider(self, one: StandIn) -> None:
        """Schedule the end of an unused stand-in; a new user cancels the end."""
        if not one.users and one.ending is None:
            loop = asyncio.get_running_loop()
            one.ending = loop.call_later(LINGER_S, lambda: self._tasks.spawn(self._end_later(one)))

    async def _end_later(self, one: StandIn) -> None:
        await self._in_turn(self._end_if_unused(one))

    async def _end_if_unused(self, one: StandIn) -> None:
        one.ending = None
        if not one.users:
            await self._end(one)

    async def _end(self, one: StandIn) -> None:
        if self._all.get(one.pid) is not one:
            return
        if one.ending:
            one.ending.cancel()
            one.ending = None
        self.on_end(one.pid)
        one.client.end()
        parent, key = self.parent_of(one.above, one.devices), f"{PREFIX}{one.pid}"
        if not await self._wait_end(parent, key, timeout_s=END_S):
            logger.warning("stand-in %d does not end, and is killed", one.pid)
            _kill(parent.pid_of(key))
            if not await self._wait_end(parent, key, timeout_s=KILLED_S):
                logger.error("stand-in %d cannot be killed", one.pid)
                self._consider(one)
                return
        # Close only now: a stand-in whose replies stay unread may lose ssid's request.
        one.client.close()
        del self._all[one.pid]
        (self._directory / str(one.pid)).unlink(missing_ok=True)
        if one.above:
            one.above.users.discard(one)
            self._consider(one.above)

    async def make_room(self, pid: int) -> bool:
        """End stand-in `pid` if unused; return whether the PID is free of stand-ins."""
        return await self._in_turn(self._make_room(pid))

    async def _make_room(self, pid: int) -> bool:
        if one := self._all.get(pid):
            await self._end_unused_below(one)
            if not one.users:
                await self._end(one)
        return pid not in self._all

    async def give_place(self, pid: int, group: int, session: int) -> tuple[StandIn, str] | None:
        """Forget a stand-in that its arriving process is about to replace.

        Returns the stand-in and its key in its parent; the process's group then exists here.
        Returns None if other stand-ins of the session need this stand-in, or are its children.
        Raises OSError, SsiError.
        """
        return await self._in_turn(self._give_place(pid, group, session), ends=pid)

    async def _give_place(self, pid: int, group: int, session: int) -> tuple[StandIn, str] | None:
        if (one := self._all.get(pid)) is None:
            raise SsiError("its stand-in has ended")
        await self._end_unused_below(one)
        if any(isinstance(user, StandIn) for user in one.users):
            return None
        if one.above and group != pid:
            await self._have_group(one, group, session, one.devices)
        del self._all[pid]
        if one.ending:
            one.ending.cancel()
            one.ending = None
        (self._directory / str(pid)).unlink(missing_ok=True)
        return one, f"{PREFIX}{pid}"

    async def _end_unused_below(self, one: StandIn) -> None:
        for below in [user for user in one.users if isinstance(user, StandIn)]:
            await self._end_unused_below(below)
            if not below.users:
                await self._end(below)

    def open_again(self, one: StandIn) -> int:
        """Return a new socket for a stand-in whose process cannot be restored."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(os.fspath(self._directory / str(one.pid)))
            listener.listen()
            return listener.detach()

    async def take_back(self, one: StandIn, children: Mapping[str, int]) -> None:
        """Reinstate a stand-in that has its socket and these children; raises OSError, SsiError."""
        await self._in_turn(self._take_back(one, children))

    async def _take_back(self, one: StandIn, children: Mapping[str, int]) -> None:
        one.client = self._make_client(self._directory / str(one.pid))
        async with asyncio.timeout(START_S):
            await one.client.connect()
        # The kernel may still report ssid as the socket's listener.
        one.client.pid = one.pid
        one.client.adopt(children)
        self._add(one)
        if one.above:
            one.above.users.add(one)

    async def end(self, pid: int) -> None:
        """End a stand-in whose process has ended. The kernel orphans the stand-in's children."""
        await self._in_turn(self._end_by_pid(pid), ends=pid)

    async def _end_by_pid(self, pid: int) -> None:
        if one := self._all.get(pid):
            await self._end(one)
        else:
            self.on_end(pid)  # a failed arrival has lost the stand-in


def _kill(pid: int | None) -> None:
    if pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _pid_of(key: str) -> int:
    name = key.removeprefix(PREFIX)
    return int(name) if name.isdigit() else 0


def _mounts_of(pid: int) -> int:
    return os.stat(f"/proc/{pid}/ns/mnt").st_ino  # noqa: PTH116 - a Path would take as long
