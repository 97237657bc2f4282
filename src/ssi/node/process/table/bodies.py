# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver of this node's bodies, which are processes that run away from their home node.

It turns requests and process state changes into events, and carries out the effects;
lifecycle/body.py makes the decisions. A body starts as a child of a parent proxy, with the PID of
its ghost process.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import dataclasses
import errno
import signal
import time
from collections.abc import Callable, Coroutine, Sequence

from ssi.common.errors import SsiError
from ssi.node.base import cgroups
from ssi.node.base.pids import origin_of
from ssi.node.base.surviving import surviving
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.ioproxy.frames import RouteFlag, end_of
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.process.lifecycle import body as life
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.body import Body, BodyPhase
from ssi.node.process.lifecycle.effects import Do, Effect, Send
from ssi.node.process.lifecycle.orders import SI_KERNEL
from ssi.node.process.lifecycle.parentproxy import ParentProxy
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.table.driver import Driver
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.parentproxies import Birthplace, ParentProxies
from ssi.node.process.table.recovery import Recovery
from ssi.node.userland.launcher import Program

_TERMINAL = 4
"""The index of tty_nr among the fields that follow the name in /proc/PID/stat."""
PREFIX = "body."
REMEMBERED = 1000

CLOSES_S = 0.01
"""An exiting process closes all descriptors within this time."""

MILLION = 10**6
FD_BITS = 20
FD_MASK = (1 << FD_BITS) - 1


class Bodies(Driver[Body]):
    """The table of this node's bodies.

    A handle of the remote device identifies its body by a serial number, and may outlive the body.
    A serial number is therefore never reused until the node reboots, not even by the next ssid.

    The saved records may be out of date. Until recovery has compared them with the processes, no
    record changes in response to a launcher's report or a new membership.
    """

    def __init__(
        self,
        cluster: Cluster,
        recovery: Recovery,
        rpc: Rpc,
        parent_proxies: ParentProxies,
        io_proxy: IoProxy,
        kernel: LocalKernel,
    ) -> None:
        super().__init__(Body, "bodies", rpc, kernel)
        self._io_proxy = io_proxy
        self._parent_proxies = parent_proxies
        self._by_serial = {body.now.serial: body for body in self.cells}
        self._last = max([time.clock_gettime_ns(time.CLOCK_BOOTTIME) // MILLION, *self._by_serial])
        """The highest serial number. No earlier ssid assigned more than one per millisecond."""
        self._delivered: collections.deque[tuple[str, int]] = collections.deque(maxlen=REMEMBERED)
        """The signals already delivered, so that ssid delivers no signal twice."""
        self.killed: collections.deque[str] = collections.deque(maxlen=REMEMBERED)
        """The IDs of killed ghosts, whose start requests may still arrive."""
        self._is_resumed = self._takes_locks = False
        self.report_groups: Callable[[int], Coroutine[None, None, None]]
        for body in self.cells:
            parent_proxies.hold(body.now.parent, body)
        recovery.on_restart.append(lambda: self._on_restart(cluster))
        parent_proxies.on_change = self._on_job
        parent_proxies.on_end = self.watch_below
        recovery.serve(
            messages.SignalBody.answered_by(self._answer_signal),
            messages.OrphanBody.answered_by(self._answer_orphan),
            messages.KillBody.answered_by(self._answer_kill),
        )

    @property
    def all(self) -> Sequence[Body]:
        """The bodies that run."""
        return [body for body in self if body.runs]

    @property
    def arriving(self) -> Sequence[Cell[Body]]:
        """The bodies that are arriving from another node, and do not run yet."""
        return [body for body in self.cells if body.now.phase is BodyPhase.ARRIVING]

    def _on_restart(self, cluster: Cluster) -> None:
        self._is_resumed = True
        for body in self.cells:
            client = self._parent_proxies.client_of(body.now.parent)
            if job := client.job_of(body.now.job):
                job = job[0], client.change_of(body.now.job) if job[1] is None else job[1]
            exists = 0 < body.now.start_time == self._kernel.find_start(body.now.pid)
            self.apply(body, life.on_restart, job, exists=exists)
        self.follow(cluster)

    # -- effects ---------------------------------------------------------------------------------

    def _act(self, cell: Cell[Body], effect: Effect) -> None:  # noqa: C901 - one case for each effect
        body, handle = cell, self.handle_of(cell, 0)
        match effect:
            case Send():
                self._tasks.spawn(self._send(body, effect, life.on_answer))
            case Do.ROUTE if body.now.home:
                owner, end = self._io_proxy.owner(body.now.home), end_of(body.now.id, 0)
                self._io_proxy.route(
                    handle, owner, end, RouteFlag.DECIDED if body.now.foreground else 0
                )
            case Do.ROUTE:
                self._io_proxy.remove_route(handle)
            case Do.REMOVE:
                self._io_proxy.remove_route(handle)
                del self._by_serial[body.now.serial]
            case Do.WATCH:
                self._tasks.spawn(self._watch(body))
            case Do.AWAIT_CLOSES:
                asyncio.get_running_loop().call_later(CLOSES_S, self.apply, body, life.on_waited)
            case Do.REPORT_GROUPS:
                self._kernel.hit("body-ended")
                usage = self._parent_proxies.client_of(body.now.parent).usage_of(body.now.job)
                self._then(
                    self.report_groups(body.now.pid),
                    body,
                    lambda it: life.on_groups_reported(it, usage),
                )
            case Do.HANG_UP:
                self._then(self._hang_up(body), body, life.on_hung_up)
            case Do.KILL:
                self._kernel.kill(body.now.pid)
            case Do.RELEASE:
                self._parent_proxies.client_of(body.now.parent).forget(body.now.job)
                self._parent_proxies.leave(body)

    def _on_job(self, key: str, status: int) -> None:
        for body in self.cells if self._is_resumed else ():
            if body.now.job == key:
                self.apply(body, life.on_status, status)

    async def _watch(self, body: Cell[Body]) -> None:
        status = await self._kernel.wait_status(body.now.pid, unknown=signal.SIGKILL)
        self.apply(body, life.on_status, status)

    async def _hang_up(self, body: Cell[Body]) -> None:
        if not self._takes_locks:
            self._takes_locks = True
            self._tasks.spawn(self._take_locks())
        if not body.now.pid or body.now.status is not None:
            return
        self._tasks.spawn(self.report_groups(0))
        await self._orphan(body)
        for pid in self._list_targets(body, from_terminal=True) if body.now.tty else ():
            self._kernel.kill(pid, signal.SIGHUP)
            self._kernel.kill(pid, signal.SIGCONT)

    async def _take_locks(self) -> None:
        """Retake the flocks that a lost home node held, in one pass for all its bodies."""
        self._takes_locks = False
        await asyncio.to_thread(self._kernel.take_flocks)

    async def _orphan(self, body: Cell[Body], reaper: int = 1) -> None:
        """Terminate the proxy of a parent that has exited, so that the kernel orphans the body."""
        # A visitors' proxy is never terminated, and an orphan has no parent proxy.
        self._kernel.show_parent(body.now.pid, reaper)
        if body.now.parent:
            if self._parent_proxies.is_helper(body.now.parent):
                self._kernel.show_reaper(body.now.parent, reaper)
            await self._parent_proxies.end(body.now.parent)

    def watch_below(self, parent: int) -> None:
        """Start watching the children of `parent`, which is no longer a parent proxy."""
        for body in self._list_below(parent) if self._is_resumed and parent else ():
            self.apply(body, life.on_orphan)

    def _list_below(self, parent: int) -> list[Cell[Body]]:
        return [
            body
            for body in self.cells
            if body.now.parent == parent and body.now.pid and body.now.status is None
        ]

    # -- new bodies ------------------------------------------------------------------------------

    def make(self, key: str, home: int, phase: BodyPhase) -> Body:
        """Return a record for `add` or `expect`."""
        # Never reuse a serial number: the leftovers of a failed move may still have its handles.
        self._last += 1
        return Body(key, home, self._last, phase, job=PREFIX + key)

    def _enter(self, cell: Cell[Body]) -> None:
        self._by_serial[cell.now.serial] = cell
        super()._enter(cell)

    def expect(self, new: Body) -> Cell[Body]:
        """Add an arriving body and return its cell, which may date from an earlier stay here."""
        if (body := self.get(new.id)) is None:
            return self.add(new)
        self.apply(body, life.on_return, new)
        return body

    def expect_in_place(self, new: Body, pid: int) -> Cell[Body]:
        """Add an arriving body that replaces its intermediate ghost or child proxy."""
        for body in self.cells:
            if body.now.phase is BodyPhase.LEFT and body.now.pid == pid:
                self._reclaim(body, new)
                return body
        new = dataclasses.replace(new, job="", pid=pid, start_time=self._kernel.start_of(pid))
        return self.expect(new.do(Do.WATCH))

    def _reclaim(self, body: Cell[Body], new: Body) -> None:
        if body.now.id == new.id or not (body.now.is_used or body.now.closing):
            self.apply(body, life.on_reclaim, new)
            return
        left = life.split_handles(body.now)
        self.apply(body, life.on_new_ghost, new)
        self._by_serial[body.now.serial] = body
        self.add(left)

    def expect_for_parent_proxy(self, new: Body, one: Cell[ParentProxy]) -> Cell[Body]:
        """Add an arriving body that replaces its parent proxy and inherits the proxy's children."""
        new = dataclasses.replace(
            new,
            pid=one.now.pid,
            start_time=self._kernel.find_start(one.now.pid),
            job=one.now.job,
            devices=one.now.devices,
            parent=one.now.parent,
        )
        body = self.expect(new if one.now.parent else new.do(Do.WATCH))
        self._parent_proxies.replace(one, body)
        return body

    def give_back(self, one: Cell[ParentProxy]) -> int:
        """Turn a process whose restore failed back into a parent proxy; return its socket."""
        children = self._list_below(one.now.pid)
        listener = self._parent_proxies.take_back(
            one, {body.now.job: body.now.pid for body in children}
        )
        for body in children:
            self._parent_proxies.hold(one.now.pid, body)
        return listener

    def link(self, key: str, node: int) -> Cell[Body]:
        """Return the record that links to the descriptors of a remote intermediate ghost."""
        return self.get(key) or self.add(
            dataclasses.replace(self.make(key, node, BodyPhase.LINK), kept=True)
        )

    async def place(
        self, body: Cell[Body], parents: Sequence[int], session: int, group: int, *, leads: bool
    ) -> Cell[ParentProxy]:
        """Return the parent proxy that is to fork the body; raises SsiError."""
        is_orphan = bool(self._kernel.has_origins) and not leads and not origin_of(parents[0])
        place = Birthplace(
            parents[0] if leads else session, group, body.now.devices, parents, leads, is_orphan
        )
        above = await self._parent_proxies.use(body, place)
        self.apply(body, life.on_place, above.now.pid)
        return above

    def make_cgroup(self, unit: str) -> str:
        """Return the cgroup for a process of `unit`, or "" if no such unit runs; raises OSError."""
        state = self._rpc.state
        limits = state.runs.find_limits(state.view, unit) if unit else None
        return "" if limits is None else cgroups.make(unit, limits)

    async def run_program(self, body: Cell[Body], program: Program, fds: dict[int, int]) -> None:
        """Start a body after `place`; `fds` maps its descriptors to ssid's.

        Raises OSError or SsiError.
        """
        if body.now.parent not in self._parent_proxies:
            raise SsiError(f"parent proxy {body.now.parent} has exited")
        client = self._parent_proxies.client_of(body.now.parent)
        numbers = sorted(fds)
        opened = [fds[number] for number in numbers]

        async def start(pid: int) -> None:
            attempt = dataclasses.replace(program, pid=pid)
            with self._kernel.any_pid(self._rpc.node, pid):
                self.apply(
                    body, life.on_start, await client.start(body.now.job, attempt, opened, numbers)
                )
            self._parent_proxies.note_start(body)

        try:
            await start(program.pid)
        except FileExistsError:
            # If the process had children here, its own parent proxy has the PID. Any other process,
            # such as the body's own ghost, keeps the PID, and the body gets another.
            pid = program.pid if program.pid in self._parent_proxies else 0
            await start(pid if pid and await self._parent_proxies.make_room(pid) else 0)

    def begin(self, body: Cell[Body]) -> None:
        """Mark the body as running, and start reporting its state to the ghost."""
        self.watch_below(body.now.pid)
        self.apply(body, life.on_begin, self._kernel.find_start(body.now.pid))
        if not body.now.has_ghost_in_group:
            self._tasks.spawn(self.report_groups(0))

    async def wait_end(self, body: Cell[Body]) -> None:
        """Wait for the exit of a body for which `begin` has not been called."""
        await self.wait_for(lambda: body.now.status is not None)

    # -- requests from the ghost's node ----------------------------------------------------------

    async def _find_settled(self, key: str, call: Call) -> Cell[Body] | None:
        """Wait out a start or migration, then return the caller's body if it runs here."""
        if (body := self.get(key)) is None or not body.now.pid:
            return None  # a ghost that still refers to this node knows of the start or arrival
        await self.locate(body.now.pid, Transit.NEW | Transit.FROZEN)
        return body if body.now.runs and body.now.home == call.node else None

    async def _answer_signal(self, request: messages.SignalBody, call: Call) -> bool:
        body, got = await self._find_settled(request.id, call), request.signal
        once = request.id, request.once
        is_orphans = got.code == SI_KERNEL and got.number in {signal.SIGHUP, signal.SIGCONT}
        if body and is_orphans and self._has_terminal_here(body.now):
            return True  # the exit of the shell's old copy has orphaned only the ghosts' group
        if body and once not in self._delivered:
            self._delivered.append(once)
            for pid in self._list_targets(body, from_terminal=got.code == SI_KERNEL):
                # The process has exited, its PID is a thread's, or its queue of signals is full.
                with surviving(
                    "deliver a signal", errno.ESRCH, errno.ENOENT, errno.EINVAL, errno.EAGAIN
                ):
                    self._kernel.deliver(pid, got.number, got.pid, got.uid, got.value)
        return once in self._delivered

    def _has_terminal_here(self, body: Body) -> bool:
        """Return whether a body's terminal has migrated here with its process tree."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return not body.tty and bool(int(self._kernel.read_stat(body.pid)[_TERMINAL]))
        return False

    def _list_targets(self, body: Cell[Body], *, from_terminal: bool) -> list[int]:
        """Return the PIDs to which ssid delivers a signal that the ghost received.

        A terminal's signal is for a whole group, but the ghost's node knows only the ghosts. The
        group's other members here receive the signal together with one of the bodies.
        """
        if not from_terminal:
            return [body.now.pid]
        if body.now.foreground:
            return [
                pid
                for pid in self._kernel.list_group(body.now.foreground)
                if pid not in self._parent_proxies
            ]
        if group := self._kernel.group_of(body.now.pid):
            members = self._kernel.list_group(group)
            # A replacement ghost is not in any of a terminal's groups.
            reached = [pid for pid in members if (one := self.find(pid)) and not one.now.held]
            if body.now.pid == min(reached, default=0):
                others = [p for p in members if p not in reached and p not in self._parent_proxies]
                return [body.now.pid, *others]
        return [body.now.pid]

    async def _answer_orphan(self, request: messages.OrphanBody, call: Call) -> None:
        if body := await self._find_settled(request.id, call):
            await self._orphan(body, request.reaper)

    async def _answer_kill(self, request: messages.KillBody, call: Call) -> None:
        self.killed.append(request.id)
        if (body := self.get(request.id)) and body.now.home == call.node:
            self.apply(body, life.on_kill)
            await self.report_groups(body.now.pid)

    def give_home(self, node: int) -> list[messages.HoldGhost]:
        """Make `node` the home node of its bodies again; return those that need a new ghost."""
        ours = []
        for body in self.cells:
            if (
                body.now.runs
                and origin_of(body.now.known_as) == node
                and (body.now.held or not body.now.home)
            ):
                with contextlib.suppress(ProcessLookupError):
                    uid = self._kernel.read_caller(body.now.pid).uids[0]
                    ours.append(messages.HoldGhost(body.now.id, body.now.known_as, uid))
                    self.apply(body, life.on_home, node)
        if ours:
            self._tasks.spawn(self.report_groups(0))
        return ours

    # -- descriptors -----------------------------------------------------------------------------

    def of(self, handle: int) -> tuple[Cell[Body], int]:
        """Return the body and the ghost's descriptor number for a handle of the remote device.

        Raises OSError when no ghost is left.
        """
        body = self._by_serial.get(handle >> FD_BITS)
        if body is None or not body.now.home:
            raise OSError(errno.EIO, "no ghost is left")
        return body, handle & FD_MASK

    def handle_of(self, body: Cell[Body], fd: int) -> int:
        """Return the handle of a ghost's descriptor."""
        return body.now.serial << FD_BITS | fd

    def count(self, handle: int, request_number: int = 0) -> None:
        """Record that a descriptor of this handle has been opened, once for each request."""
        if (body := self._by_serial.get(handle >> FD_BITS)) is None:
            raise OSError(errno.EIO, "the body has ended")
        self.apply(body, life.on_open, handle & FD_MASK, request_number)

    def release(self, handle: int, request_number: int) -> None:
        """Record that a descriptor of this handle has been closed, once for each request."""
        if body := self._by_serial.get(handle >> FD_BITS):
            self.apply(body, life.on_close, handle & FD_MASK, request_number)

    def forget_requests(self, request_numbers: set[int]) -> None:
        """Forget the numbers of requests that cannot come again."""
        for body in [one for one in self.cells if request_numbers.intersection(one.now.counted)]:
            self.apply(body, life.on_requests_finished, request_numbers)
