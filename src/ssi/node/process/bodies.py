# SPDX-License-Identifier: GPL-2.0-or-later
"""Bodies: processes that run here for ghosts of other nodes.

A body is born below a stand-in of its parent, with the PID of its ghost. A body outlives ssid:
ssid writes a file before starting the body, and the next ssid reads that file.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import json
import logging
import os
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node import faults
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher, Program
from ssi.node.pids import any_pid, origin_of
from ssi.node.porter.frames import Lead, end_of
from ssi.node.process import exits, flocks
from ssi.node.process.body import Body, Phase
from ssi.node.process.caller import MAX_PID, MAX_UID, read_caller
from ssi.node.process.device import Device
from ssi.node.process.jobcontrol import list_group, parent_of, session_of
from ssi.node.process.orders import FROM_KERNEL
from ssi.node.process.remotefiles import RemoteFiles
from ssi.node.process.signals import deliver
from ssi.node.process.standins import StandIn, StandIns
from ssi.node.processes import start_of
from ssi.node.smallfiles import forget_file, keep_line, read_line
from ssi.node.state.state import State
from ssi.node.tasks import Tasks

logger = logging.getLogger(__name__)

FOLDER = Path("/run/ssi/bodies")
PREFIX = "body."
REMEMBERED = 1000

CLOSES_S = 0.01
"""An exiting process closes all descriptors within this time, so one message reports both."""

MILLION = 10**6
FD_BITS = 20
FD_MASK = (1 << FD_BITS) - 1


class Bodies:
    """All bodies of this node."""

    def __init__(
        self, cluster: Cluster, ics: Ics, asking: Asking, launcher: Launcher, stand_ins: StandIns,
        device: Device, folder: Path = FOLDER,
    ) -> None:  # fmt: skip
        self._porter = device.porter
        self._asking = asking
        self._launcher = launcher
        self._stand_ins = stand_ins
        self._device = device
        self._files = RemoteFiles(asking, self, stand_ins, device)
        self._folder = folder
        self._by_id: dict[str, Body] = {}
        self._by_serial: dict[int, Body] = {}
        self._arrivals = Changes()
        """Notified when an arriving body runs, or its arrival fails."""
        self._closed = Changes()
        """Told when the last descriptor of a handle is closed."""
        self._last = time.clock_gettime_ns(time.CLOCK_BOOTTIME) // MILLION
        """The highest serial number: no earlier ssid gave more than one number a millisecond."""
        self.starting: dict[str, asyncio.Task[Message]] = {}
        """The tasks that are starting bodies (births.py)."""
        self._heard: dict[str, None] = {}
        """The signals already delivered, so that ssid delivers no signal twice."""
        self._tasks = Tasks()
        self.on_end: Callable[[], Awaitable[None]] | None = None
        """Awaited after a body's end, before the ghost hears of that end."""
        self.ready = asyncio.Event()
        """Set once ssid has taken over the previous ssid's bodies."""
        stand_ins.on_change = self._hear_job
        cluster.on_change.append(self._look_for_losses)
        ics.serve("body-list", self._answer_list)
        ics.serve("body-signal", self._answer_signal)
        ics.serve("body-orphan", self._answer_orphan)
        ics.serve("body-kill", self._answer_kill)

    def find(self, pid: int) -> Body | None:
        """Return the body with that PID, if it runs."""
        return next((body for body in self.all if body.pid == pid), None)

    @property
    def all(self) -> Sequence[Body]:
        """The bodies that run."""
        return [body for body in self._by_id.values() if body.runs]

    @property
    def arriving(self) -> Sequence[Body]:
        """The bodies that are arriving from another node, and do not run yet."""
        return [body for body in self._by_id.values() if body.phase is Phase.ARRIVES]

    async def wait_arrived(self, pid: int) -> None:
        """Wait until any arrival of process `pid` has succeeded or failed."""
        await self._arrivals.wait_for(lambda: all(body.pid != pid for body in self.arriving))

    def find_arriving(self, key: str) -> Body | None:
        """Return the arriving body with that ID."""
        return next((body for body in self.arriving if body.id == key), None)

    def find_by_ghost(self, key: str) -> Body | None:
        """Return the body of that ghost."""
        return self._by_id.get(key)

    def _obtain(self, key: str, home: int, tty: int, *, pinned: bool) -> Body:
        """Return the body of that ghost: the record of an earlier stay here, or a new record."""
        body = self._by_id.get(key)
        if body is None:
            return self.add(key, home, tty, pinned=pinned)
        body.pid, body.begun, body.status, body.parent, body.foreground = 0, 0, None, 0, 0
        body.job = PREFIX + key
        body.phase, body.kept = Phase.HERE, False
        body.is_reported, body.ended, body.gone = False, asyncio.Event(), asyncio.Event()
        self._lead(body)
        return body

    def expect(self, key: str, home: int, tty: int, *, pinned: bool) -> Body:
        """Return a body that comes from another node."""
        body = self._obtain(key, home, tty, pinned=pinned)
        body.phase = Phase.ARRIVES
        self.save(body)
        return body

    def expect_in_place(self, key: str, home: int, tty: int, pid: int, *, pinned: bool) -> Body:
        """Return an arriving body that replaces the existing process `pid`."""
        left = (
            one for one in self._by_id.values() if one.phase is Phase.REMNANT and one.pid == pid
        )
        if body := next(left, None):
            self._forget(body)
            body.id, body.home, body.tty, body.pinned = key, home, tty, pinned
            self._add(body)
        else:
            body = self._obtain(key, home, tty, pinned=pinned)
            body.job, body.pid, body.begun = "", pid, start_of(pid)
            self._tasks.spawn(self._watch(body))
        body.phase = Phase.ARRIVES
        self.save(body)
        return body

    def link(self, key: str, node: int) -> Body:
        """Return the link to the descriptors of a remnant on another node."""
        body = self._by_id.get(key)
        if body is None:
            body = self.add(key, node, 0, pinned=False)
            body.phase, body.kept = Phase.LINK, True
            self.save(body)
        return body

    def expect_for_stand_in(
        self, key: str, home: int, tty: int, place: tuple[StandIn, str], *, pinned: bool
    ) -> Body:
        """Return an arriving body that replaces its stand-in and takes the stand-in's children."""
        one, job = place
        body = self._obtain(key, home, tty, pinned=pinned)
        body.phase = Phase.ARRIVES
        body.pid, body.job, body.devices = one.pid, job, one.devices
        if self._stand_ins.parent_of(one.above, one.devices).job_of(job) is None:
            # The stand-in is an orphan.
            self._tasks.spawn(self._watch(body))
        elif one.above:
            body.parent = one.above.pid
            one.above.users.discard(one)
            one.above.users.add(body)
        self.save(body)
        return body

    async def take_back(self, one: StandIn) -> None:
        """Reinstate a stand-in whose process has not arrived; raises OSError, SsiError."""
        children = {body.job: body.pid for body in self.all if body.parent == one.pid}
        await self._stand_ins.take_back(one, children)

    def leave_behind(self, body: Body) -> None:
        """Record that the body has left, and that a remnant stays as its children's parent."""
        body.phase = Phase.REMNANT
        self.save(body)

    async def give_back(self, body: Body) -> None:
        """Undo `expect_in_place` after a failed arrival: the process resumes its former role."""
        if body.is_reported:
            self.leave_behind(body)
            self._arrivals.tell()
            return
        # ssid no longer needs to wait for the process's end.
        body.phase, body.pid = Phase.HERE, 0
        await self.drop(body)

    # -- a daemon's beginning --------------------------------------------------------------------

    async def run(self) -> None:
        """Take over the previous ssid's bodies, then accept new bodies."""
        await self._launcher.wait_connected()
        await self._take_over()
        await self._device.start(self._launcher, self._files.reopen)
        self.ready.set()

    async def _take_over(self) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        await self._stand_ins.take_over()
        for path in self._folder.iterdir():
            try:
                body = Body.load(json.loads(read_line(path)))
            except (ValueError, KeyError, TypeError):
                path.unlink()
                continue
            self._add(body)
            if body.parent and (above := self._stand_ins.find(body.parent)):
                above.users.add(body)
        self._stand_ins.end_unused()
        for body in list(self._by_id.values()):
            self._resume(body)

    def _resume(self, body: Body) -> None:
        if body.phase is Phase.LINK:
            return
        if body.phase is Phase.OVER:
            body.ended.set()
            body.gone.set()
            self._tell_closed(body)
            return
        client = self._client_of(body)
        job = client.job_of(body.job)
        if body.phase is Phase.ARRIVES and body.job and job is None:
            self._forget(body)
            return
        if body.status is not None:
            # The ghost may not have received the status.
            body.ended.set()
            body.states.put_nowait(body.status)
        elif job is None:
            # The body never started, or is no launcher's child now: watch the process if it exists.
            if body.pid and _is_process(body):
                self._tasks.spawn(self._watch(body))
            elif body.pid:
                body.status = 0
                body.states.put_nowait(0)
            else:
                self._forget(body)
                return
        else:
            self._catch_up(body, *job)
        if body.phase is Phase.ARRIVES:
            return
        self._start_reporter(body)
        self._tell_closed(body)

    def _catch_up(self, body: Body, pid: int, status: int | None) -> None:
        """Take the status that the launcher has repeated before this ssid knew the body."""
        body.pid = pid
        if status is None and body.phase is Phase.HERE:
            status = self._client_of(body).change_of(body.job)
        if status is not None:
            self._take_status(body, status)

    def _tell_closed(self, body: Body) -> None:
        """Report the closed descriptors again: the ghost may have missed the first report."""
        if closed := [fd for fd, count in body.handles.items() if not count]:
            twins = [twin for fd in closed for twin in body.twins.get(fd, [])]
            self._tasks.spawn(self._close(body, closed + twins))

    def _client_of(self, body: Body) -> Launcher:
        above = self._stand_ins.find(body.parent) if body.parent else None
        return self._stand_ins.parent_of(above, body.devices)

    def _hear_job(self, key: str, status: int) -> None:
        for body in list(self._by_id.values()):
            if body.job == key:
                self._take_status(body, status)

    def _add(self, body: Body) -> None:
        self._by_id[body.id] = self._by_serial[body.serial] = body
        self._last = max(self._last, body.serial)
        self._lead(body)

    def _lead(self, body: Body) -> None:
        """Tell the porter where the handles of the ghost's descriptors lead."""
        handle = self.handle_of(body, 0)
        if body.home:
            owner, end = self.place_of(handle)
            flags = Lead.DECIDED if body.foreground else 0
            self._porter.lead(handle, owner, end, flags)
        else:
            self._porter.lead_nowhere(handle)

    def save(self, body: Body) -> None:
        """Write the body's state for the next ssid."""
        keep_line(f"{self._folder}/{body.id}", wire.encode(body.dump()))

    def _forget(self, body: Body) -> None:
        if self._by_id.pop(body.id, None):
            del self._by_serial[body.serial]
            self._porter.lead_nowhere(self.handle_of(body, 0))
            forget_file(f"{self._folder}/{body.id}")

    # -- starting --------------------------------------------------------------------------------

    def add(self, key: str, home: int, tty: int, *, pinned: bool) -> Body:
        """Return a new body, which is not started yet."""
        # Never reuse a serial number: the leftovers of a failed move may still have its handles.
        body = Body(key, home, self._last + 1, tty=tty, pinned=pinned, job=PREFIX + key)
        self._add(body)
        return body

    def begin(self, body: Body) -> None:
        """Mark the body as running, and start reporting its state to the ghost."""
        body.phase = Phase.HERE
        self._arrivals.tell()
        with contextlib.suppress(OSError):
            body.begun = start_of(body.pid)
        self._leave_stand_in(body.pid)
        self.save(body)
        self._start_reporter(body)
        if body.home and not self._asking.is_alive(body.home):
            self._lose_homes([body])  # the home died before this record existed

    def _leave_stand_in(self, parent: int) -> None:
        """Watch the bodies and remnants whose parent is no longer a stand-in."""
        for other in self._by_id.values():
            if other.parent == parent and (other.runs or other.phase is Phase.REMNANT):
                other.parent = 0
                self._tasks.spawn(self._watch(other))
                self.save(other)

    def begin_elsewhere(self, body: Body) -> None:
        """Begin a body whose parent does not report the body's end to ssid."""
        self.begin(body)
        self._tasks.spawn(self._watch(body))

    async def place(
        self, body: Body, parents: Sequence[int], session: int, group: int
    ) -> StandIn | None:
        """Return the stand-in below which the body is to be born; None if it has no place.

        `body.devices` must be set. Raises OSError or SsiError if the body cannot be born at all.
        """
        above = await self._stand_ins.use(body, parents, session, group, body.devices)
        if above:
            body.parent = above.pid
            # The next ssid finds the body by its parent.
            self.save(body)
        return above

    async def run_program(
        self, body: Body, program: Program, above: StandIn | None, fds: dict[int, int]
    ) -> None:
        """Start the body; `fds` maps its descriptor numbers to ssid's. Raises OSError."""
        client = self._stand_ins.parent_of(above, body.devices)
        numbers = sorted(fds)
        opened = [fds[number] for number in numbers]

        async def start(pid: int) -> int:
            wished = dataclasses.replace(program, pid=pid)
            with any_pid(self._asking.node, pid):
                return await client.start(body.job, wished, opened, numbers)

        try:
            body.pid = await start(program.pid)
        except FileExistsError:
            if program.pid in self._stand_ins and await self._stand_ins.make_room(program.pid):
                # The process had children here, so its own stand-in had the PID.
                body.pid = await start(program.pid)
            else:
                # A process here, such as the body's own ghost, has the PID: take another PID.
                body.pid = await start(0)

    async def wait_end(self, body: Body) -> None:
        """Wait for the end of a body that has not begun."""
        await body.ended.wait()

    async def drop(self, body: Body) -> None:
        """Forget a body that has not begun."""
        if body.status is not None:
            self._client_of(body).forget(body.job)
        self._forget(body)
        self._arrivals.tell()
        self._stand_ins.leave(body)

    # -- a body's state --------------------------------------------------------------------------

    def _take_status(self, body: Body, status: int) -> None:
        if not os.WIFSTOPPED(status) and not os.WIFCONTINUED(status):
            if body.status is not None:
                return
            body.status = status
            body.ended.set()
            # A launcher repeats the statuses of its own children to the next ssid.
            if body.pid and self._client_of(body).job_of(body.job) is None:
                self.save(body)
        body.states.put_nowait(status)

    async def _watch(self, body: Body) -> None:
        """Wait for the end of a body that is no launcher's child."""
        self._take_status(body, await exits.wait_status(body.pid))

    def _start_reporter(self, body: Body) -> None:
        if not body.is_reported:
            body.is_reported = True
            self._tasks.spawn(self._report_states(body))

    async def _report_states(self, body: Body) -> None:
        """Report the body's state changes to the ghost, until the body has ended."""
        while True:
            status = await body.states.get()
            if body.phase is Phase.ARRIVES:
                return
            if body.phase in {Phase.LEFT, Phase.REMNANT}:
                if body.status is not None:
                    self._take_leave(body)
                    return
                continue
            final = not os.WIFSTOPPED(status) and not os.WIFCONTINUED(status)
            if final:
                faults.hit("body-ended")
                await self._wait_closed(body)
                if self.on_end:
                    await self.on_end()
            others = final and body.is_used
            words: Message = {"id": body.id, "status": status, "others": others}
            with contextlib.suppress(SsiError):
                await self._asking.ask(body.home, "ghost-state", words)
            if final:
                break
        self._client_of(body).forget(body.job)
        self._stand_ins.leave(body)
        body.phase, body.kept = Phase.OVER, others
        body.gone.set()
        await self._finish(body)

    async def _wait_closed(self, body: Body) -> None:
        """Wait briefly for an ended body's closes, so that one message tells the ghost of all."""
        if not body.is_used:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSES_S):
                await self._closed.wait_for(lambda: not body.is_used)

    def _take_leave(self, body: Body) -> None:
        """Clean up after the end of the process that a moved body left here."""
        self._client_of(body).forget(body.job)
        self._stand_ins.leave(body)
        body.phase, body.kept = Phase.OVER, False
        # Other processes here may use the ghost's descriptors.
        if body.is_used:
            self.save(body)
        else:
            self._forget(body)
        body.gone.set()

    async def _finish(self, body: Body) -> None:
        """Forget a body that has ended once no process uses its ghost's descriptors."""
        if body.phase not in {Phase.OVER, Phase.LINK} or body.is_used or body.id not in self._by_id:
            return
        self._forget(body)
        if body.home and body.kept:
            with contextlib.suppress(SsiError):
                await self._asking.ask(body.home, "ghost-end", {"id": body.id})

    def _fail(self, body: Body) -> None:
        """Disconnect the handles that processes here still use: no ghost is left."""
        body.home = 0
        self._lead(body)

    # -- requests from the ghost's node ----------------------------------------------------------

    async def _body_of(self, call: Call) -> Body | None:
        await self.ready.wait()  # a restarted ssid would drop a Ctrl-C for an unknown body
        body = self._by_id.get(wire.get_text(call.body, "id"))
        return body if body and body.home == call.node else None

    async def _answer_signal(self, call: Call) -> Message:
        body = await self._body_of(call)
        once = wire.get_text(call.body, "once")
        if body is None or body.status is not None or once in self._heard:
            return {}
        self._heard[once] = None
        while len(self._heard) > REMEMBERED:
            self._heard.pop(next(iter(self._heard)))
        number = wire.get_int(call.body, "number", 1, 64)
        code = wire.get_int(call.body, "code", -(2**31), 2**31)
        sender = wire.get_int(call.body, "pid", 0, MAX_PID)
        uid = wire.get_int(call.body, "uid", 0, MAX_UID)
        value = wire.get_int(call.body, "value", -(2**31), 2**31)
        for pid in self._list_targets(body, from_terminal=code == FROM_KERNEL):
            with contextlib.suppress(OSError):
                deliver(pid, number, sender, uid, value)
        return {}

    def _list_targets(self, body: Body, *, from_terminal: bool) -> list[int]:
        """Return the PIDs to which ssid delivers a signal that the ghost received.

        A terminal's signal is for a whole group, but the ghost's node knows only the ghosts. The
        group's other members here receive the signal together with one of the bodies.
        """
        if not from_terminal:
            return [body.pid]
        bodies = {one.pid: one for one in self.all}
        if body.foreground:
            return [pid for pid in list_group(body.foreground) if pid not in self._stand_ins]
        with contextlib.suppress(ProcessLookupError):
            members = list_group(os.getpgid(body.pid))
            if body.pid == min((pid for pid in members if pid in bodies), default=0):
                others = [p for p in members if p not in bodies and p not in self._stand_ins]
                return [body.pid, *others]
        return [body.pid]

    async def _answer_orphan(self, call: Call) -> Message:
        if (body := await self._body_of(call)) and body.status is None and body.parent:
            await self._orphan(body)
        return {}

    async def _orphan(self, body: Body) -> None:
        """End the stand-in of a parent that has ended, so that the kernel orphans the body."""
        parent, body.parent = body.parent, 0
        for other in self.all:
            if other.parent == parent:
                other.parent = 0
                self._tasks.spawn(self._watch(other))
        self._tasks.spawn(self._watch(body))
        await self._stand_ins.end(parent)

    async def _answer_list(self, call: Call) -> Message:
        """Tell a node that was booted anew which processes of its former life are here."""
        await self.ready.wait()
        ours: list[Message] = []
        for body in self.all:
            if origin_of(body.pid) == call.node and body.home in {0, call.node}:
                with contextlib.suppress(ProcessLookupError):
                    uid = read_caller(body.pid).uids[0]
                    ours.append({"id": body.id, "pid": body.pid, "uid": uid})
                    body.home = call.node
                    self._lead(body)
                    self.save(body)
        return {"bodies": ours}

    async def _answer_kill(self, call: Call) -> Message:
        if starting := self.starting.get(wire.get_text(call.body, "id")):
            await asyncio.wait({starting})
        if body := await self._body_of(call):
            self._kill(body)
        return {}

    def _kill(self, body: Body) -> None:
        if body.status is None and body.pid:
            with contextlib.suppress(ProcessLookupError):
                os.kill(body.pid, signal.SIGKILL)
        else:
            self._fail(body)

    def _look_for_losses(self, _: State, now: State) -> None:
        self._lose_homes([
            body for body in self._by_id.values()
            if body.home and body.home not in now.view.alive
        ])  # fmt: skip

    def _lose_homes(self, orphaned: Sequence[Body]) -> None:
        for body in orphaned:
            self._fail(body)
            self._tasks.spawn(self._lose_home(body))
        if orphaned:
            self._tasks.spawn(asyncio.to_thread(flocks.take_over))

    async def _lose_home(self, body: Body) -> None:
        """The ghost's node is dead: the terminal has hung up, and the parent is gone."""
        # A body that starts or arrives may have no process yet.
        if starting := self.starting.get(body.id):
            await asyncio.wait({starting})
        await self._arrivals.wait_for(lambda: all(body is not one for one in self.arriving))
        if not body.pid or body.status is not None:
            return
        if body.parent:
            await self._orphan(body)
        if body.tty:
            for pid in self._list_targets(body, from_terminal=True):
                for number in (signal.SIGHUP, signal.SIGCONT):
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, number)

    # -- descriptors -----------------------------------------------------------------------------

    def of(self, handle: int) -> tuple[Body, int]:
        """Return the body, and the ghost's descriptor, of a handle of the remote device.

        Raises OSError when no ghost is left.
        """
        body = self._by_serial.get(handle >> FD_BITS)
        if body is None or not body.home:
            raise OSError(errno.EIO, "no ghost is left")
        return body, handle & ((1 << FD_BITS) - 1)

    def place_of(self, handle: int) -> tuple[int, int]:
        """Return the porters' numbers for the ghost's node and descriptor; raises OSError."""
        body, fd = self.of(handle)
        return self._porter.owner(body.home), end_of(body.id, fd)

    def handle_of(self, body: Body, fd: int) -> int:
        """Return the handle of a ghost's descriptor."""
        return body.serial << FD_BITS | fd

    async def find_above(self, pid: int) -> Body | None:
        """Return the body that process `pid` of the same session is, or descends from."""
        # A command runs before its parent has told ssid of the start.
        starting = set(self.starting.values())
        while (body := self._above(pid)) is None and starting:
            _, starting = await asyncio.wait(starting, return_when=asyncio.FIRST_COMPLETED)
        return body

    def _above(self, pid: int) -> Body | None:
        bodies = {body.pid: body for body in self.all}
        session = session_of(pid)
        while pid and session_of(pid) == session:
            if body := bodies.get(pid):
                return body
            pid = parent_of(pid)
        return None

    def count(self, handle: int) -> None:
        """Record that a descriptor of this handle has been opened."""
        body, fd = self._by_serial.get(handle >> FD_BITS), handle & FD_MASK
        if body is None:
            raise OSError(errno.EIO, "the body has ended")
        body.handles[fd] = body.handles.get(fd, 0) + 1
        self.save(body)

    def lend_terminal(self, body: Body, group: int) -> None:
        """Note that a group of this node has the body's terminal."""
        body.foreground = group
        self._lead(body)
        self.save(body)

    def release(self, handle: int) -> None:
        """Record that one descriptor of this handle is closed."""
        body = self._by_serial.get(handle >> FD_BITS)
        fd = handle & ((1 << FD_BITS) - 1)
        if body is None or fd not in body.handles:
            return
        body.handles[fd] -= 1
        if not body.handles[fd]:
            if self._is_known(body):
                # Save now: the kernel reports a close only once.
                self.save(body)
            self._closed.tell()
            closed = [fd, *body.twins.get(fd, [])]
            if body.closing is None:
                body.closing = closed
                self._tasks.spawn(self._close(body, closed))
            else:
                body.closing += closed

    def _is_known(self, body: Body) -> bool:
        """Tell whether the body was started, and its ghost still counts descriptors as used."""
        return (body.pid != 0 or body.phase is Phase.LINK) and self._by_id.get(body.id) is body

    async def _close(self, body: Body, fds: Sequence[int]) -> None:
        try:
            if not self._is_known(body) or await self._ends(body):
                return
        finally:
            if body.closing is fds:
                body.closing = None
        if body.home:
            with contextlib.suppress(SsiError):
                for fd in fds:
                    await self._asking.ask(body.home, "ghost-close", {"id": body.id, "fd": fd})
        await self._finish(body)

    async def _ends(self, body: Body) -> bool:
        """Wait briefly; tell whether the report of the body's end covers the closes."""
        if body.phase in {Phase.HERE, Phase.ARRIVES}:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CLOSES_S):
                    await body.ended.wait()
                    await self._closed.wait_for(lambda: not body.is_used)
                    return body.phase is Phase.HERE
        return False


def _is_process(body: Body) -> bool:
    try:
        return start_of(body.pid) == body.begun
    except (OSError, ValueError, IndexError):
        return False
