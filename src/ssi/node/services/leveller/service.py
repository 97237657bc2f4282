# SPDX-License-Identifier: GPL-2.0-or-later
"""The leveller's main service, which measures the load once a second and migrates processes.

It uses the decisions of choice.py and placing.py, and the loads of loads.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import logging
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.nodes import FEW
from ssi.common.watch import IN_OPEN, Watch
from ssi.common.wire import Value
from ssi.node.base.caller import ROOT, Caller, Pid
from ssi.node.base.idle import IDLE_MODE
from ssi.node.base.listening import DIRECTORY
from ssi.node.base.pids import origin_of
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import by_own_thread, wait_readable
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.descriptors import find_changes
from ssi.node.migration.obstacles.obstacles import ask_about, check_right
from ssi.node.migration.space import ProcessSpace
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.jobcontrol import parent_of
from ssi.node.process.table.inquiries import Inquiry, Reply
from ssi.node.services.leveller import choice
from ssi.node.services.leveller.choice import ChosenMove, Job, Load
from ssi.node.services.leveller.loads import Loads
from ssi.node.services.leveller.measuring import count_runnable, describe
from ssi.node.services.leveller.placing import (
    DISPATCHERS,
    SHELLS,
    Placing,
    find_limit,
    is_dispatcher,
)
from ssi.node.services.leveller.programs import find_local
from ssi.node.services.leveller.reasons import (
    Cause,
    Stayer,
    explain_move,
    explain_obstacles,
    explain_stay,
)
from ssi.node.services.leveller.setting import find_setting, restore_setting
from ssi.node.services.leveller.subjects import Registered, is_subject

logger = logging.getLogger(__name__)

POLL_S = 1.0
FORKS = DIRECTORY / "forks"
"""native/lib/levelled.c opens this file after a fork, except in a shell."""
GLANCE_S, GLANCES = 0.1, 10
"""How often the leveller looks for workers after a fork, and how many times."""
ASK_S = 2.0
AGAIN_S = 30.0
"""The delay before the leveller retries a process that could not move."""
OTHERS_S = 5.0
"""The delay for a process that is not levelled: its program may be registered meanwhile."""
TRIES = 4
"""The leveller tries this many processes after each measurement."""
REMEMBERED = 1000
PREPARE_S = 5.0
"""The delay before CRIU probes the kernel, because a node is busy right after its start."""


class LevelledProcess(Value):
    """The record of a process that another node's leveller has sent here."""

    time_s: float
    is_subject: bool
    why: str


CONNECTED = (
    "the process has TCP sockets, so the load leveller leaves it alone (`migrate` can move it)"
)
"""After a move, a client of the node's own address would not find the process."""

DISPATCHES = "the program starts jobs, which could not be spread over the nodes from another node"


class OfferProcess(Request[tuple[bool, Load]], kind="level-offer"):
    """Offers a process. The answer says whether the receiver accepts it, and gives its load."""

    job: Job
    load: Load
    """The caller's load."""
    cause: Cause


class Began(Request[None], kind="level-began"):
    """Tells the receiver why a process is being started there."""

    pid: Pid
    why: str


class Explain(Inquiry, kind="level-why"):
    """Asks whether the leveller has migrated a process, and for the reason."""

    caller: Caller


class Leveller:
    """Levels this node's work with the other nodes' work."""

    def __init__(self, cluster: Cluster, ics: Ics, space: ProcessSpace) -> None:
        self.loads = Loads(cluster, ics, self._is_away)
        self._cluster = cluster
        self._ics = ics
        self._space = space
        self._placing = Placing(self.loads, space.locator)
        self._registered = Registered()
        self._measured = asyncio.Event()
        self._tasks = Tasks()
        self._arrivals: dict[int, LevelledProcess] = {}
        self._not_before: dict[int, float] = {}
        """For each process, the time before which it is not tried again."""
        ics.serve(
            OfferProcess.answered_by(self._answer_offer),
            Began.answered_by(self._answer_began),
            Explain.answered_by(space.remote_calls.pass_on(self._answer_why)),
        )

    async def run(self) -> None:
        """Level until cancelled."""
        await restore_setting(self._cluster)
        self._placing.programs.local = await by_own_thread(find_local)
        async with asyncio.TaskGroup() as group:
            for work in (
                self.loads.run(),
                self._watch(),
                self._watch_forks(),
                self._level(),
                _prepare(self.loads),
            ):
                group.create_task(work)

    def _is_away(self, pid: int) -> bool:
        ghost = self._space.ghosts.find(pid)
        return ghost is not None and not ghost.now.over

    async def _watch(self) -> None:
        while True:
            await IDLE_MODE.wait_poll(POLL_S)  # no event reports the load
            self._look()
            self._measured.set()
            self.loads.measured.set()
            loads = self._select_allowed(self.loads.list_foreign())
            self._placing.programs.update(find_limit(loads, self._cluster.node))

    async def _watch_forks(self) -> None:
        """Find busy workers soon after their fork; without an exec they cannot be placed."""
        FORKS.touch()
        FORKS.chmod(0o644)
        with contextlib.closing(Watch([FORKS], IN_OPEN)) as forks:
            while True:
                await wait_readable(forks.fileno())
                forks.clear()
                for _ in range(GLANCES):
                    await asyncio.sleep(GLANCE_S)
                    if self._is_crowded():
                        self.loads.meter.glance(self._space.locator.hidden)
                        self._measured.set()

    def _is_crowded(self) -> bool:
        """Return whether one of the running processes may be better off elsewhere."""
        limit = self._placing.programs.limit
        return limit is not None and count_runnable() > limit

    async def _level(self) -> None:
        while True:
            await self._measured.wait()
            self._measured.clear()
            if self.loads.meter.processes and self._is_crowded():
                await self._placing.learn_again()
            try:
                while await self._improve():
                    self._look()
            except SsiError as error:
                logger.warning("load levelling failed: %s", error)

    def _look(self) -> None:
        self.loads.meter.look(self._space.locator.hidden)

    async def _improve(self) -> bool:
        """Move one process, if a move is worthwhile; return whether a process has left."""
        setting = find_setting(self._cluster)
        own = self._cluster.node
        if not setting.includes(own) or not self.loads.meter.processes:
            return False
        jobs = self._list_jobs()
        tried = 0
        while tried < TRIES:
            loads = self.loads.list_all()
            if loads.pop(own, None) is None:
                return False  # this node is leaving
            here = self.loads.meter.load.add(-self.loads.meter.young)
            others = {node: load for node, load in loads.items() if setting.includes(node)}
            relief = choice.choose_relief(jobs, here, others)
            move = relief or choice.choose_move(jobs, here, others)
            if move is None:
                return False
            jobs.remove(move.job)
            if not relief and self._leaves_parent(move):
                jobs.append(dataclasses.replace(move.job, avoids=move.node))
                continue
            tried += 1
            cause = Cause.MEMORY if relief else Cause.BALANCE
            if await self._may_move(move.job.pid) and await self._try(move, here, cause):
                return True
        return False

    def _list_jobs(self) -> list[Job]:
        now_s = time.monotonic()
        self._not_before = {
            pid: until_s for pid, until_s in self._not_before.items() if until_s > now_s
        }
        return [
            self._describe(pid) for pid in self.loads.meter.processes if pid not in self._not_before
        ]

    def _describe(self, pid: int) -> Job:
        arrival = self._arrivals.get(pid)
        process = self.loads.meter.processes[pid]
        return describe(process, time.monotonic(), arrival.time_s if arrival else None)

    def _leaves_parent(self, move: ChosenMove) -> bool:
        """Return whether a process would migrate to the node that has its parent's ghost.

        That node cannot have a parent proxy, so the process would get another parent, unless its
        own ghost is there. The parent here may be a body, an intermediate ghost or a parent proxy.
        """
        body = self._space.locator.bodies.find(move.job.pid)
        goes_home = body is not None and body.now.home == move.node
        return origin_of(parent_of(move.job.pid)) == move.node and not goes_home

    async def _may_move(self, pid: int) -> bool:
        """Return whether a process is levelled and can migrate; if not, skip it for a while."""
        now_s = time.monotonic()
        if not await self._is_subject(pid):
            self._not_before[pid] = now_s + OTHERS_S
            return False
        with contextlib.suppress(CannotMove, ProcessLookupError):
            if not await self._find_obstacles(pid):
                return True
        self._not_before[pid] = now_s + AGAIN_S
        return False

    async def _is_subject(self, pid: int) -> bool:
        everything = find_setting(self._cluster).takes_everything
        known = {one for one, arrival in self._arrivals.items() if arrival.is_subject}

        def look() -> bool:
            self._registered.read()
            return is_subject(pid, self._registered.programs, known, everything=everything)

        try:
            return await by_own_thread(look)
        except OSError:
            return False

    @contextlib.contextmanager
    def place(self, inode: int, path: str, pid: int, *, elsewhere: bool = False) -> Iterator[int]:
        """Yield the node for the program that `pid` executes. The block must span a remote run."""
        own = self._cluster.node
        if Path(path).name in DISPATCHERS | SHELLS or inode in self._placing.programs.local:
            self._placing.programs.keep(inode)
            yield own
            return
        loads = self._list_allowed()
        node, here = self._placing.choose(pid, loads, elsewhere=elsewhere)
        if node != own:
            why = explain_move(Cause.BALANCE, own, node, here, loads[node])
            self._tasks.spawn(self._send_began(node, pid, why))
        with self._placing.observe(inode, pid, node):
            yield node

    async def _send_began(self, node: int, pid: int, why: str) -> None:
        """Tell a node why a process is being started there."""
        # The process starts there even if this message is lost.
        with contextlib.suppress(SsiError):
            await self._ics.ask(node, Began(pid, why), timeout_s=ASK_S)

    async def _answer_began(self, request: Began, _: Call) -> None:
        self._expect_arrival(request.pid, request.why, is_subject=True)

    # -- moves -----------------------------------------------------------------------------------

    async def _try(self, move: ChosenMove, here: Load, cause: Cause) -> bool:
        """Offer a process to a node, and move it there; return whether the process has left."""
        job, node = move.job, move.node
        welcome, load = await self._ics.ask(node, OfferProcess(job, here, cause), timeout_s=ASK_S)
        self.loads.put(node, load)
        if not welcome:
            return False
        try:
            await self._space.departures.move(job.pid, node, ROOT)
        except CannotMove as error:
            self._not_before[job.pid] = time.monotonic() + AGAIN_S
            if error.number != errno.ESRCH:
                logger.info("%s: process %d stays: %s", cause, job.pid, error)
            return False
        self._arrivals.pop(job.pid, None)
        self.loads.expect(node, job.wanted)
        logger.info("%s: process %d has migrated to node%d", cause, job.pid, node)
        return True

    async def _answer_offer(self, request: OfferProcess, call: Call) -> tuple[bool, Load]:
        job, there, cause = request.job, request.load, request.cause
        own = self.loads.list_all().get(self._cluster.node)
        welcome = (
            own is not None
            and own.add(0, job.memory_mib).has_room
            and (cause != Cause.BALANCE or choice.estimate_gain(job, there, own) > 0)
        )
        if own and welcome:
            why = explain_move(cause, call.node, self._cluster.node, there, own)
            self._expect_arrival(job.pid, why, is_subject=cause != Cause.LEAVING)
            self.loads.expect(self._cluster.node, job.wanted)
        return welcome, self.loads.meter.load

    def _expect_arrival(self, pid: int, why: str, *, is_subject: bool) -> None:
        if len(self._arrivals) >= REMEMBERED:
            for gone in [one for one in self._arrivals if not Path(f"/proc/{one}").exists()]:
                del self._arrivals[gone]
        self._arrivals[pid] = LevelledProcess(time.monotonic(), is_subject, why)

    async def _find_obstacles(self, pid: int) -> list[str]:
        """Return the reasons why the leveller must not migrate a process on its own initiative."""
        if found := await self._space.obstacles.find(ProcessSet(pid)):
            return found
        if is_dispatcher(pid):
            return [DISPATCHES]
        is_connected = await by_own_thread(lambda: self._space.connections.has_any(pid))
        return [CONNECTED] if is_connected else await by_own_thread(lambda: find_changes(pid))

    async def send_away(self, processes: ProcessSet) -> int:
        """Move processes to the least loaded node that accepts them; return that node.

        Raises ProcessLookupError, and SsiError with the first node's reason.
        """
        view, here, known = self._cluster.state.view, self.loads.meter.load, self.loads.list_all()
        # Moving to a cordoned node is better than being terminated.
        nodes = view.workers or (view.members if self._space.rpc.is_leaving else ())
        # A node that has just booted has heard no loads yet.
        loads = {node: known.get(node, here) for node in nodes if node != self._cluster.node}
        pid, scope = processes.first, processes.scope
        job, errors = Job(pid, 1.0, 0.0, 0.0, 0), []
        while node := choice.choose_place(job.wanted, job.memory_mib, loads, None):
            del loads[node]
            try:
                if (await self._space.rpc.ask(node, OfferProcess(job, here, Cause.LEAVING)))[0]:
                    await self._space.departures.move(pid, node, ROOT, scope, whole=True)
                    self._arrivals.pop(pid, None)
                    self.loads.expect(node, job.wanted)
                    return node
            except SsiError as error:
                if isinstance(error, CannotMove) and error.number == errno.ESRCH:
                    raise ProcessLookupError(pid) from error
                logger.info("process %d cannot migrate to node%d: %s", pid, node, error)
                errors.append(str(error).removeprefix(f"{pid}: "))
        raise SsiError(errors[0] if errors else "no other node could accept it")

    # -- why -------------------------------------------------------------------------------------

    async def explain(self, pid: int, caller: Caller) -> tuple[int, bool, str]:
        """Return where a process is, whether it was moved there, and why; raises CannotMove."""
        reply = await ask_about(self._space.remote_calls, Explain(pid, caller))
        return reply.node, bool(reply.result), reply.text

    async def _answer_why(self, request: Explain) -> Reply:
        pid = request.pid
        check_right(pid, request.caller)
        if arrival := self._arrivals.get(pid):
            found = await self._find_obstacles(pid)
            stays = f"; at present, {explain_obstacles(found)}" if found else ""
            return Reply(result=1, text=arrival.why + stays)
        return Reply(text=explain_stay(await self._find_standing(pid), self._list_allowed()))

    def _list_allowed(self) -> Mapping[int, Load]:
        return self._select_allowed(self.loads.list_all())

    def _select_allowed(self, loads: Mapping[int, Load]) -> Mapping[int, Load]:
        setting = find_setting(self._cluster)
        return {node: one for node, one in loads.items() if setting.includes(node)}

    async def _find_standing(self, pid: int) -> Stayer:
        return Stayer(
            self._cluster.node,
            find_setting(self._cluster).includes(self._cluster.node),
            await self._is_subject(pid),
            await self._find_obstacles(pid),
            self._describe(pid) if pid in self.loads.meter.processes else None,
        )


async def _prepare(loads: Loads) -> None:
    """Let CRIU probe the kernel early, so that the first migration need not wait for that."""
    await asyncio.sleep(PREPARE_S)
    if len(loads.members) > FEW:  # all would probe together, and most never migrate
        return
    # After any failure, the first move probes again.
    with contextlib.suppress(SsiError):
        await criu.learn_kernel()
