# SPDX-License-Identifier: GPL-2.0-or-later
"""Ghosts: processes of this node whose bodies run on others (native/onnode.c).

A ghost operates on this node's descriptors for its body, and reports the signals that it receives.
The ghost stops, continues and ends as the body does. A ghost outlives ssid: ssid writes a file
before any request to another node, and the next ssid reads that file.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import json
import logging
import os
import secrets
import signal
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Protocol

from ssi.common import wire
from ssi.common.errors import ProtocolError, SsiError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node import faults
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher, Program
from ssi.node.local import Output, Request
from ssi.node.porter.porter import Porter
from ssi.node.process import exits
from ssi.node.process.caller import MAX_PID, MAX_UID, read_caller
from ssi.node.process.ghost import (
    PROGRAM,
    Ghost,
    Kind,
    has_set_off,
    is_process,
    is_stopped,
    resume,
    wake,
    wake_until_settled,
)
from ssi.node.process.orders import (
    ANSWERED,
    Order,
    Report,
    pack_order,
    parse_report,
    parse_signal,
)
from ssi.node.process.users import MAX_FD, Users
from ssi.node.processes import start_of
from ssi.node.smallfiles import forget_file, keep_line, read_line
from ssi.node.state.state import State
from ssi.node.tasks import Tasks
from ssi.node.waiting import wait_until

logger = logging.getLogger(__name__)

FOLDER = Path("/run/ssi/ghosts")
CONTINUED = 0xFFFF
"""The wait status of a continued process."""

BACK_S = 30.0
"""A new ssid gives up a ghost that has not reconnected within this time."""

STOPS_S = 5.0

HELD = "ghost."
"""The prefix of a held ghost's key in the launcher."""

EIO = 5
_STOPPED = 0x7F  # in a wait status


class Kin(Protocol):
    """The receiver of events about parents and children on different nodes."""

    def hear_child(self, ghost: Ghost, child: int, status: int) -> None:
        """A child of a ghost's has ended, stopped or gone on."""

    def hear_alone(self, ghost: Ghost) -> None:
        """The last child of a ghost's has been reaped."""

    def hear_orphan(self, ghost: Ghost) -> None:
        """The parent of a placeholder has ended."""

    def hear_end(self, ghost: Ghost) -> None:
        """A remnant or a placeholder has ended."""

    async def tell_held_end(self, pid: int, status: int) -> None:
        """A held ghost has ended."""


class Ghosts:
    """All ghosts of this node."""

    def __init__(
        self, cluster: Cluster, ics: Ics, porter: Porter, asking: Asking, launcher: Launcher,
        folder: Path = FOLDER,
    ) -> None:  # fmt: skip
        self._porter = porter
        self._asking = asking
        self._launcher = launcher
        self._folder = folder
        self._by_pid: dict[int, Ghost] = {}
        self._by_id: dict[str, Ghost] = {}
        self._killed: set[int] = set()
        self._numbers = itertools.count(1)
        self._tasks = Tasks()
        self.kin: Kin | None = None
        self._take_over()
        cluster.on_change.append(self._look_for_losses)
        ics.serve("ghost-do", self._answer_do)
        ics.serve("ghost-close", self._answer_close)
        ics.serve("ghost-state", self._answer_state)
        ics.serve("ghost-end", self._answer_end)
        ics.serve("ghost-moved", self._answer_moved)
        ics.serve("ghost-where", self._answer_where)
        ics.serve("ghost-hold", self._answer_hold)

    def find(self, pid: int) -> Ghost | None:
        """Return the ghost of that PID."""
        return self._by_pid.get(pid)

    @property
    def pids(self) -> set[int]:
        """The PIDs of all ghosts, including killed ghosts that still exist."""
        return {*self._by_pid, *self._killed}

    # -- the life cycle --------------------------------------------------------------------------

    def _take_over(self) -> None:
        """Take over the previous ssid's ghosts."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        for path in self._folder.iterdir():
            try:
                ghost = Ghost.load(int(path.name), json.loads(read_line(path)))
            except (ValueError, SsiError):
                path.unlink()
                continue
            self._add(ghost)
            self._tasks.spawn(self._expect(ghost))

    async def _expect(self, ghost: Ghost) -> None:
        """Wait until a ghost has connected to this ssid, or treat the ghost as dead."""
        waits = True
        while waits:
            with contextlib.suppress(TimeoutError):
                comes = is_process(ghost) or ghost.left_by >= 0
                async with asyncio.timeout(BACK_S if comes else 0):
                    await ghost.changes.wait_for(lambda: ghost.is_settled)
            # A ghost that has stopped with its body connects when it continues.
            waits = ghost.output is None and not ghost.over and is_stopped(ghost.pid)
        if ghost.output is None:
            self.lose(ghost)

    def begin(self, pid: int, begun: int, node: int) -> Ghost:
        """Return the ghost for process `pid`; reuse the record of an earlier ssid."""
        ghost = self._by_pid.get(pid)
        if ghost and (is_process(ghost) or not ghost.begun):
            return ghost
        if ghost:
            self.lose(ghost)
        ghost = Ghost(secrets.token_hex(8), pid, node, begun, starts=True)
        self.save(ghost)
        self._add(ghost)
        return ghost

    def adopt(
        self, pid: int, key: str, node: int, *, kind: Kind = Kind.GHOST, parent: int = 0,
        below: int = 0, keeps: bool = True,
    ) -> Ghost:  # fmt: skip
        """Return the ghost that process `pid` is about to become; its body is there already."""
        if known := self._by_id.get(key):
            return known
        ghost = Ghost(key, pid, node, start_of(pid), adopted=True, kind=kind, parent=parent)
        ghost.below = below
        ghost.users.ended = not keeps
        self.save(ghost)
        self._add(ghost)
        self._tasks.spawn(self._expect(ghost))
        return ghost

    def place(self, pid: int, node: int, parent: int) -> Ghost:
        """Return the placeholder that is to be born here for a child on `node`."""
        ghost = Ghost(
            secrets.token_hex(8), pid, node, 0, adopted=True, kind=Kind.PLACEHOLDER,
            parent=parent, below=node, users=Users(ended=True),
        )  # fmt: skip
        self.save(ghost)
        self._add(ghost)
        return ghost

    def list_placeholders(self, parent: int) -> list[Ghost]:
        """Return the placeholders that are children of process `parent`."""
        return [
            one for one in self._by_pid.values()
            if one.kind == Kind.PLACEHOLDER and one.parent == parent
        ]  # fmt: skip

    def resume(self, pids: Iterable[int]) -> None:
        """Continue the ghosts among `pids` before their bodies go on.

        The kernel drops the stop signals that a process has not taken when SIGCONT comes. A later
        SIGCONT would drop the ^Z that a person types as soon as the body goes on.
        """
        for ghost in [self._by_pid[pid] for pid in pids if pid in self._by_pid]:
            if is_stopped(ghost.pid):
                ghost.stops = 0
                resume(ghost.pid)

    async def send_home(self, ghost: Ghost, move: str) -> None:
        """Order the ghost to become its body, which `move` brings; raises OSError, SsiError."""
        if is_stopped(ghost.pid):
            wake(ghost.pid)
        async with asyncio.timeout(BACK_S):
            await ghost.changes.wait_for(lambda: ghost.is_settled)
        if ghost.over or not ghost.output:
            raise SsiError("its ghost has been killed")
        if kept := set().union(*ghost.users.others.values()):
            await self._send_and_keep(ghost, move, kept)
            return
        ghost.over = True
        for _, result in ghost.waiting.values():
            if not result.done():
                result.set_result((-EIO, b""))
        await ghost.output.order(pack_order(Order.HOME, data=move.encode()))
        self.forget(ghost)
        ghost.changes.tell()
        # An earlier order may have just stopped the ghost, and a stopped ghost reads no orders.
        await wait_until(lambda: has_set_off(ghost.pid), within_s=BACK_S)

    async def _send_and_keep(self, ghost: Ghost, move: str, kept: Collection[int]) -> None:
        """Send the ghost home, leaving a fork for the descriptors that other nodes use."""
        ghost.users.ended = True
        before = ghost.pid
        words = f"{move}\0{','.join(map(str, sorted(kept)))}"
        await self.order(ghost, pack_order(Order.HOME, size=1, data=words.encode()))
        async with asyncio.timeout(BACK_S):
            await ghost.changes.wait_for(lambda: ghost.pid != before or ghost.over)
        if not ghost.over:
            self._porter.tell_ghost(ghost.id, ghost.pid, kept)
        await wait_until(lambda: has_set_off(before), within_s=BACK_S)

    def take_back(self, ghost: Ghost) -> None:
        """Reinstate a ghost that was sent home, and is about to become a ghost again.

        `ghost` is the earlier record (`Ghost.again`).
        """
        if keeper := self._by_id.get(ghost.id):
            ghost.waiting = keeper.waiting
            self.forget(keeper)
            keeper.over = True
            with contextlib.suppress(ProcessLookupError):
                os.kill(keeper.pid, signal.SIGKILL)
        self.save(ghost)
        self._add(ghost)
        self._tasks.spawn(self._expect(ghost))

    async def wait_back(self, ghost: Ghost, *, stopped: bool) -> None:
        """Wait until the process is a ghost again; stop the ghost if `stopped`."""
        await ghost.changes.wait_for(lambda: ghost.is_settled)
        if stopped and not ghost.over:
            await self.set_state(ghost, signal.SIGSTOP << 8 | _STOPPED)

    def disown(self, pid: int) -> None:
        """Forget the record of a process that did not become a ghost."""
        self.forget(self._by_pid[pid])

    def save(self, ghost: Ghost) -> None:
        """Write the ghost's state for the next ssid."""
        keep_line(f"{self._folder}/{ghost.pid}", wire.encode(ghost.dump()))

    async def hold(self, node: int) -> None:
        """Recreate the ghosts of bodies on `node` that this node started before its reboot."""
        try:
            answer = await self._asking.ask(node, "body-list", {})
        except SsiError as error:
            logger.warning("node%d does not list this node's bodies: %s", node, error)
            return
        for one in wire.get_objects(answer, "bodies"):
            pid, uid = wire.get_int(one, "pid", 1, MAX_PID), wire.get_int(one, "uid", 0, MAX_UID)
            await self._hold_one(Ghost(wire.get_text(one, "id"), pid, node, 0, held=True), uid)

    async def _hold_one(self, ghost: Ghost, uid: int) -> None:
        if ghost.id not in self._by_id and ghost.pid not in self._by_pid:
            self._add(ghost)
            await self._start_held(ghost, uid)

    async def _answer_hold(self, call: Call) -> Message:
        """Have a ghost for a process that was saved, and is about to go on on another node."""
        pid, key = wire.get_int(call.body, "pid", 1, MAX_PID), wire.get_text(call.body, "id")
        uid = wire.get_int(call.body, "uid", 0, MAX_UID)
        await self._hold_one(Ghost(key, pid, call.node, 0, held=True), uid)
        return {"held": key in self._by_id}

    async def _start_held(self, ghost: Ghost, uid: int) -> None:
        program = Program([PROGRAM, str(ghost.node), "its-command"], {}, pid=ghost.pid, uid=uid)
        try:
            await self._launcher.start(HELD + ghost.id, program, [])
            ghost.begun = start_of(ghost.pid)
        except OSError as error:
            logger.error("no ghost for process %d of node%d: %s", ghost.pid, ghost.node, error)
            self.forget(ghost)
            return
        self.save(ghost)
        self._tasks.spawn(self._watch_held(HELD + ghost.id, ghost.pid))

    def take_over_held(self) -> None:
        """Watch the held ghosts of an earlier ssid; the launcher must be connected."""
        for key in self._launcher.keys:
            if key.startswith(HELD) and (job := self._launcher.job_of(key)):
                self._tasks.spawn(self._watch_held(key, job[0]))

    async def _watch_held(self, key: str, pid: int) -> None:
        """Report the end of a held ghost, or of the body that has come home in its place."""
        status = await self._launcher.wait(key)
        if self.kin:
            await self.kin.tell_held_end(pid, status)
        self._launcher.forget(key)

    def _add(self, ghost: Ghost) -> None:
        self._by_pid[ghost.pid] = self._by_id[ghost.id] = ghost
        self._tell_porter(ghost)

    def _tell_porter(self, ghost: Ghost) -> None:
        """Let other nodes use the ghost's descriptors. A held ghost has no descriptors left."""
        if not ghost.held:
            self._porter.tell_ghost(ghost.id, ghost.pid if ghost.begun else 0)

    async def attend(self, ghost: Ghost, request: Request, output: Output) -> None:
        """Receive a ghost's reports until the ghost has ended."""
        if not ghost.begun:
            ghost.begun = start_of(ghost.pid)
            self.save(ghost)
        self._tell_porter(ghost)
        ghost.output, ghost.starts = output, False
        telling = asyncio.create_task(self._tell_words(ghost))
        try:
            for packed, _ in ghost.waiting.values():
                await output.order(packed)
            await output.order(pack_order(Order.STARTED))
            ghost.changes.tell()
            while not ghost.over:
                await self._take_report(ghost, await request.inbox.receive_report(), request.uid)
        finally:
            telling.cancel()
            self.lose(ghost)

    async def _tell_words(self, ghost: Ghost) -> None:
        while True:
            await self._tell_body(ghost, *await ghost.words.get())

    def forget(self, ghost: Ghost) -> None:
        """Remove a ghost's record, for example when its command has not been started."""
        self._porter.forget_ghost(ghost.id)
        self._by_id.pop(ghost.id, None)
        # Another ghost may have the PID by now.
        if self._by_pid.get(ghost.pid) is ghost:
            del self._by_pid[ghost.pid]
            forget_file(f"{self._folder}/{ghost.pid}")

    def kill(self, ghost: Ghost) -> None:
        """Kill a ghost that is no longer needed."""
        self.forget(ghost)
        ghost.over = True
        with contextlib.suppress(ProcessLookupError):
            os.kill(ghost.pid, signal.SIGKILL)
            self._killed.add(ghost.pid)
            self._tasks.spawn(self._await_reaped(ghost.pid))

    def release(self) -> None:
        """Kill the ghosts of moved bodies; the bodies continue after this node has left."""
        for ghost in [one for one in self._by_pid.values() if one.adopted]:
            self.kill(ghost)

    async def _await_reaped(self, pid: int) -> None:
        """Hide a killed ghost until it is gone: its PID is that of a process on another node."""
        await exits.wait_reaped(pid)
        self._killed.discard(pid)

    def lose(self, ghost: Ghost) -> None:
        """Handle a ghost's end; if the ghost was killed before its body ended, kill the body."""
        if self._by_id.get(ghost.id) is not ghost:
            return
        if ghost.kind == Kind.PLACEHOLDER:
            # The parent may move before reaping the placeholder.
            ghost.over = True
            if self.kin:
                self.kin.hear_end(ghost)
            return
        self.forget(ghost)
        for _, result in ghost.waiting.values():
            if not result.done():
                result.set_result((-EIO, b""))
        if ghost.kind == Kind.REMNANT:
            if self.kin:
                self.kin.hear_end(ghost)
        elif not ghost.over:
            self._tasks.spawn(self._tell_body(ghost, "body-kill", {}))
        ghost.over = True
        ghost.changes.tell()

    async def _tell_body(self, ghost: Ghost, name: str, body: Message) -> None:
        with contextlib.suppress(SsiError):
            await self._asking.ask(ghost.node, name, {"id": ghost.id, **body})

    def _look_for_losses(self, _: State, now: State) -> None:
        for ghost in list(self._by_pid.values()):
            for node in set(ghost.users.others) - now.view.alive:
                self._tasks.spawn(self._close(ghost, ghost.users.lose(node)))
            if (ghost.below or ghost.node) not in now.view.alive and not ghost.over:
                self._tasks.spawn(self._end_with_node(ghost))

    async def _end_with_node(self, ghost: Ghost) -> None:
        await wake_until_settled(ghost)
        if not ghost.over and ghost.output:
            if ghost.kind == Kind.GHOST:
                await ghost.output.error(f"onnode: node{ghost.node} was lost\r\n")
            await self.set_state(ghost, signal.SIGKILL)

    # -- a ghost's reports -----------------------------------------------------------------------

    async def _take_report(self, ghost: Ghost, report: bytes, uid: int) -> None:
        kind, number, result, data = parse_report(report)
        if kind == Report.RESULT and number in ghost.waiting:
            _, future = ghost.waiting.pop(number)
            if not future.done():
                future.set_result((result, data))
        elif kind == Report.AWAKE:
            if number == ghost.stops:
                ghost.stops = 0
        elif kind == Report.KEEPER:
            faults.hit("ghost-kept")
            self._pass_to(ghost, result, uid)
        elif kind in {Report.CHILD, Report.REAPED, Report.ALONE} or ghost.kind != Kind.GHOST:
            self._hear_kin(ghost, kind, number, result)
        elif kind == Report.SIGNAL:
            got = parse_signal(data)
            once = secrets.token_hex(8)
            ghost.words.put_nowait(("body-signal", {**dataclasses.asdict(got), "once": once}))
        elif kind == Report.ORPHAN:
            ghost.words.put_nowait(("body-orphan", {}))

    def _hear_kin(self, ghost: Ghost, kind: int, number: int, result: int) -> None:
        if self.kin is None:
            return
        if kind == Report.CHILD and ghost.adopted:
            if 0 < number <= MAX_PID and 0 <= result <= CONTINUED:
                self.kin.hear_child(ghost, number, result)
        elif kind == Report.REAPED and not ghost.over:
            # Not earlier: a report that is under way would pass for the end of the real child.
            ghost.children.pop(number, None)
            if number in ghost.dropped:
                ghost.dropped.remove(number)
                self.save(ghost)
        elif kind == Report.ALONE:
            self.kin.hear_alone(ghost)
        elif kind == Report.ORPHAN and ghost.kind == Kind.PLACEHOLDER:
            self.kin.hear_orphan(ghost)

    def succeed(self, before: int, pid: int) -> Ghost | None:
        """Return the ghost that `pid` claims from `before`; ssid may have missed the handover."""
        ghost = self._by_pid.get(before)
        if ghost and ghost.left_by >= 0:
            self._pass_to(ghost, pid, ghost.left_by)
        return self._by_pid.get(pid)

    def _pass_to(self, ghost: Ghost, pid: int, uid: int) -> None:
        """Make the fork `pid` the ghost, if the fork belongs to the reporting user `uid`."""
        try:
            begun = start_of(pid)
            if pid in self._by_pid or read_caller(pid).uids[1] != uid:
                raise ProtocolError(f"{pid} as the keeper of {ghost.pid}")
        except (OSError, ValueError, IndexError):
            return  # the fork has just ended
        del self._by_pid[ghost.pid]
        (self._folder / str(ghost.pid)).rename(self._folder / str(pid))
        ghost.pid, ghost.begun = pid, begun
        self._by_pid[pid] = ghost
        self._tell_porter(ghost)
        self.save(ghost)
        ghost.changes.tell()

    # -- requests from a body's node -------------------------------------------------------------

    async def order(self, ghost: Ghost, packed: bytes) -> None:
        """Send an order once the ghost is connected; drop the order if the ghost has ended."""
        await ghost.changes.wait_for(lambda: ghost.is_settled)
        if ghost.output and not ghost.over:
            await ghost.output.order(packed)

    def _ghost_of(self, call: Call) -> Ghost | None:
        """Return the ghost, if the asking node has its body."""
        ghost = self._by_id.get(wire.get_text(call.body, "id"))
        return ghost if ghost and ghost.node == call.node else None

    def _used_by(self, call: Call) -> Ghost | None:
        """Return the ghost, if the asking node has processes that use its descriptors."""
        ghost = self._by_id.get(wire.get_text(call.body, "id"))
        return ghost if ghost and call.node in {ghost.node, *ghost.users.others} else None

    async def _answer_do(self, call: Call) -> Message:
        """Order a ghost to make a call that only a member of the terminal's session may make."""
        ghost = self._used_by(call)
        order = Order(wire.get_int(call.body, "order", min(ANSWERED), max(ANSWERED)))
        number = next(self._numbers)
        packed = pack_order(
            order, number=number,
            fd=wire.get_int(call.body, "fd", 0, 2**20),
            value=wire.get_int(call.body, "value", 0, 2**32 - 1),
            size=wire.get_int(call.body, "size", 0, 2**32 - 1),
            flags=wire.get_int(call.body, "flags", 0, 7), data=wire.get_bytes(call.body, "data"),
        )  # fmt: skip
        if ghost is None or ghost.held:
            return {"result": -EIO, "data": ""}
        future: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()
        ghost.waiting[number] = (packed, future)
        # A disconnected ghost receives the order when it reconnects.
        if ghost.output and not ghost.over:
            await ghost.output.order(packed)
        result, data = await future
        return {"result": result, "data": wire.put_bytes(data)}

    async def _answer_close(self, call: Call) -> Message:
        fd = wire.get_int(call.body, "fd", 0, MAX_FD)
        if ghost := self._used_by(call):
            unused = [fd] if ghost.users.close(call.node, fd) else []
            await self._close(ghost, unused)
        return {}

    async def _close(self, ghost: Ghost, fds: Collection[int]) -> None:
        """Close unused descriptors, and end a ghost whose descriptors are all unused."""
        for fd in fds:
            self._porter.close_descriptor(ghost.id, fd)
            await self.order(ghost, pack_order(Order.CLOSE, fd=fd))
        if ghost.users.gone and ghost.kind == Kind.REMNANT:
            # The remnant may still have children, and reports ALONE if it has none.
            self.save(ghost)
            await self.order(ghost, pack_order(Order.REAP))
        elif ghost.users.gone and ghost.kind == Kind.GHOST and not ghost.over:
            self._porter.forget_ghost(ghost.id)
            await self.order(ghost, pack_order(Order.STATE))
            ghost.over = True
        elif not ghost.over:
            self.save(ghost)

    async def _answer_state(self, call: Call) -> Message:
        ghost = self._ghost_of(call)
        if ghost is None:
            return {}
        status = wire.get_int(call.body, "status", 0, CONTINUED)
        others = wire.get_flag(call.body, "others")
        final = not os.WIFSTOPPED(status) and not os.WIFCONTINUED(status)
        stays = final and (others or bool(ghost.users.others))
        if stays:
            with contextlib.suppress(ProcessLookupError):
                ghost.left_by = read_caller(ghost.pid).uids[1]
                self.save(ghost)
        await self.set_state(ghost, status, others=stays)
        if final:
            # Not earlier: the last descriptor's close would end the ghost with another status.
            ghost.users.ended = not others
            await self._close(ghost, [])
        return {}

    async def set_state(self, ghost: Ghost, status: int, *, others: bool = False) -> None:
        """Make the ghost stop, continue or end; `others` if its descriptors are still used."""
        if os.WIFCONTINUED(status):
            # The ghost must obey the stop order first.
            await wait_until(lambda: not ghost.stops or is_stopped(ghost.pid), within_s=STOPS_S)
            ghost.stops = 0
            if is_stopped(ghost.pid):
                resume(ghost.pid)
            return
        if os.WIFSTOPPED(status):
            # A process that was stopped when its body moved stops here before it comes to us as a
            # ghost; two orders would stop it twice.
            await wait_until(lambda: ghost.is_settled or is_stopped(ghost.pid), within_s=BACK_S)
            if ghost.stops or is_stopped(ghost.pid):
                return
            ghost.stops = next(self._numbers)
        else:
            if not others:
                self._porter.forget_ghost(ghost.id)
            await wake_until_settled(ghost)
        packed = pack_order(Order.STATE, number=ghost.stops, value=status, size=int(others))
        await self.order(ghost, packed)
        # Let the ghost run first: the caller waits for the ghost, not for the code below.
        os.sched_yield()
        if not os.WIFSTOPPED(status):
            ghost.over = not others
            # The ghost may be stopped, if the body was killed while stopped.
            wake(pid := ghost.pid)
            if ghost.stops:
                # The ghost may not have obeyed the order to stop yet.
                self._tasks.spawn(wait_until(lambda: has_set_off(pid), within_s=BACK_S))

    async def _answer_moved(self, call: Call) -> Message:
        """The body is about to go on elsewhere, unless the ghost has been killed meanwhile."""
        ghost = self._by_id.get(wire.get_text(call.body, "id"))
        node = wire.get_int(call.body, "node", 1, MAX_NODE)
        if ghost is None or ghost.over or ghost.node not in {call.node, node}:
            return {"moved": False}
        if not self._asking.is_alive(node):
            return {"moved": False}
        opened = wire.get_ints(call.body, "fds", 0, MAX_FD)
        ghost.users.move(ghost.node, node, opened)
        ghost.users.ended = ghost.users.ended and ghost.kind != Kind.GHOST
        ghost.node = node
        self.save(ghost)
        return {"moved": True}

    async def _answer_where(self, call: Call) -> Message:
        """Tell where a ghost's body is; 0 if there is no such ghost."""
        ghost = self._by_id.get(wire.get_text(call.body, "id"))
        return {"node": ghost.node if ghost and not ghost.over else 0}

    async def _answer_end(self, call: Call) -> Message:
        """Record that no process on the body's node uses the ghost's descriptors any more."""
        if ghost := self._ghost_of(call):
            ghost.users.ended = True
            await self._close(ghost, [])
        return {}
