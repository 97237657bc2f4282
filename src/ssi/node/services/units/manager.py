# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's units: the manager passes orders to their runners, and reports their states."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Literal

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.node.base import faults
from ssi.node.base.smallfiles import PARTIAL
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.state.services import BY_BOOT, Order, Report, Reported, Verb
from ssi.node.cluster.state.state import State
from ssi.node.process.lineages import Choice
from ssi.node.process.supervision import ServiceSupervisor
from ssi.node.services.engine import lifecycle
from ssi.node.services.engine.lifecycle import DOWN, UP, Phase
from ssi.node.services.units import forwarding, plan, triggers
from ssi.node.services.units.commands import LOGGER, Sockets
from ssi.node.services.units.notices import Notice, Notices
from ssi.node.services.units.runner import Runner
from ssi.node.services.units.standing import SAVED, Run
from ssi.node.services.units.unit import Unit

logger = logging.getLogger(__name__)

AGAIN_S = 10.0
MOST_SHOWN = 30


class Shown(wire.Record):
    """A unit on one node, for `systemctl status`."""

    run: Run
    processes: Sequence[tuple[int, int, str]] = ()
    """The node, the PID and the command line of each process."""


class ShowUnit(Request[Shown | None], kind="unit-show"):
    """Asks for a unit's status on a node."""

    name: str
    with_processes: bool = False


class ControlUnit(Request[None], kind="unit-control"):
    """Asks a node to do something that changes no order; no name means all units."""

    name: str
    action: Literal["reload", "reset-failed", "reread", "kill", "kill-main"]
    number: Annotated[int, range(65)] = 0
    waits: bool = True


class ListProcesses(Request[Sequence[tuple[int, str]]], kind="unit-processes"):
    """Asks for the PIDs and command lines of a unit's processes that run on a node."""

    choice: Choice


def _read_commands(pids: Sequence[int]) -> list[tuple[int, str]]:
    found = []
    for pid in pids[:MOST_SHOWN]:
        with contextlib.suppress(OSError):
            words = Path(f"/proc/{pid}/cmdline").read_bytes()[:200]
            found.append((pid, words.replace(b"\0", b" ").decode(errors="replace").strip()))
    return found


class Manager:
    """Keeps this node's units in line with the replicated state.

    A unit has at most one runner here. The previous ssid's runs get their runners before any order
    is passed on, so a restart of ssid starts no running unit again.

    The orders follow from the present state, not from its changes, so a missed change does no harm.
    A runner's report is proposed whenever it differs from the last one. An instance for one
    connection gets no order from the state, and is not reported.
    """

    def __init__(self, cluster: Cluster, supervisor: ServiceSupervisor, ics: Ics) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self._changes = Changes()
        self._runners: dict[str, Runner] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._reported: dict[str, Report] = {}
        self._group: asyncio.TaskGroup | None = None
        self._notices = Notices(supervisor, ics, self._take_notice)
        self._first_serial = 0
        self._seen: tuple[object, ...] = ()
        cluster.on_change.append(self._on_change)
        ics.serve(
            ShowUnit.answered_by(self._answer_show),
            ControlUnit.answered_by(self._answer_control),
            ListProcesses.answered_by(self._answer_list),
        )

    def _on_change(self, _before: State, now: State) -> None:
        seen = now.view, now.init, now.services, self._cluster.known is None
        if len(self._seen) != len(seen) or any(
            a is not b for a, b in zip(seen, self._seen, strict=True)
        ):
            self._seen = seen
            self._changes.notify()

    async def run(self) -> None:
        """Run the units until cancelled; their processes survive the cancellation."""
        self._first_serial = (await self._cluster.wait_known()).services.serial
        await self._supervisor.launcher.wait_connected()
        SAVED.mkdir(mode=0o700, exist_ok=True)
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(self._close_sockets)
            self._group = group = await stack.enter_async_context(asyncio.TaskGroup())
            for path in SAVED.iterdir():
                if path.suffix != PARTIAL:
                    self._add(wire.load(Run, wire.decode(path.read_bytes()))).take_sockets()
            self._notices.open()
            group.create_task(self._notices.run())
            while True:
                state = await self._cluster.wait_known()
                self._reconcile(state)
                await self._changes.wait()

    def _close_sockets(self) -> None:
        """A socket's file would keep a leaving node from unmounting the root."""
        for runner in self._runners.values():
            while runner.fds:
                os.close(runner.fds.pop())

    def _add(self, run: Run) -> Runner:
        assert self._group
        runner = Runner(
            run, self._cluster, self._supervisor, self._changes, self._list_sockets, self._notices
        )
        self._runners[runner.name] = runner
        self._tasks[runner.name] = self._group.create_task(self._follow(runner))
        self._changes.notify()
        return runner

    def _reconcile(self, state: State) -> None:
        node, services = self._cluster.node, state.services
        is_ready = plan.is_ready(state, node)
        for name in sorted({*services.enabled, *services.orders, *self._runners}):
            runner = self._runners.get(name)
            if runner and runner.run.parent:
                self._attend_instance(runner)
                continue
            order = plan.find_order(state, name, node)
            if order.verb is not Verb.STOP:
                # A script of the boot may itself start a unit, and wait for it.
                if is_ready or order.serial > self._first_serial:
                    runner = runner or self._add(Run(Unit(name)))
                    runner.apply(lifecycle.on_order, order)
            elif runner and not (runner.status.phase in UP and plan.must_wait_to_stop(state, name)):
                runner.apply(lifecycle.on_order, order)
            if runner and self._reported.get(name) != runner.report:
                self._reported[name] = runner.report
                self._cluster.propose(Reported(runner.report, plan.runs_once(state, name)))
        launcher = self._supervisor.launcher
        for key in launcher.keys:
            if key.startswith(LOGGER):
                launcher.forget(key)

    # -- timers and sockets ------------------------------------------------------------------------

    async def _follow(self, runner: Runner) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(runner.follow())
            group.create_task(triggers.follow_failures(runner, self._cluster, self._changes))
            if runner.name == forwarding.SOCKET:
                group.create_task(forwarding.run(runner, self._cluster, self._changes))
            if runner.run.unit.kind in {"timer", "socket"}:
                trigger = functools.partial(self._trigger, runner)
                group.create_task(
                    runner.repeat(lambda: (runner.status.action, runner.run.unit), trigger)
                )

    async def _trigger(self, runner: Runner) -> None:
        while runner.status.phase is Phase.EXITED:
            try:
                if runner.run.unit.kind == "timer":
                    await triggers.follow_timer(runner, self._cluster, self._changes)
                await triggers.follow_socket(runner, self._cluster, self._changes, self._serve)
            except (OSError, SsiError) as error:
                logger.warning("%s: %s", runner.name, error)
            await asyncio.sleep(AGAIN_S)

    def _list_sockets(self, run: Run) -> Sockets:
        units = (one for one in self._runners.values() if one.run.unit.kind == "socket")
        return [
            (one.run.unit.one("FileDescriptorName", one.name), fd)
            for one in units
            for fd in one.fds
            if not one.run.unit.flag("Accept")
            and (one.name in run.sockets or one.run.unit.triggered == run.unit.name)
        ]

    async def _serve(self, parent: Runner, connection: int) -> None:
        """Start an instance for one connection. Only this node knows the instance."""
        unit = parent.run.unit
        count = sum(one.run.parent == parent.name for one in self._runners.values())
        if count >= unit.number("MaxConnections", "64"):
            os.close(connection)
            return
        name = unit.triggered.replace("@.", f"@{secrets.token_hex(4)}.")
        runner = self._add(Run(Unit(name), parent=parent.name))
        runner.fds = [connection]
        runner.apply(lifecycle.on_order, Order(Verb.START, BY_BOOT))

    def _attend_instance(self, runner: Runner) -> None:
        if runner.status.phase in DOWN and runner.status.failures == runner.run.handled:
            self._tasks.pop(runner.name).cancel()
            del self._runners[runner.name]
            runner.close()

    # -- sd_notify ---------------------------------------------------------------------------------

    async def _take_notice(self, notice: Notice) -> None:
        await self._changes.wait_within(AGAIN_S, lambda: self._group is not None)
        # A command may notify before the launcher has reported its start.
        await self._changes.wait_within(
            1,
            lambda: (
                not any(
                    lifecycle.is_main(one.rules, one.status) and not one.status.main
                    for one in self._runners.values()
                )
            ),
        )
        faults.hit("unit-notice")
        for runner in [*self._runners.values()]:
            await runner.follower.take_notice(notice)

    # -- requests of systemctl ---------------------------------------------------------------------

    async def _answer_show(self, request: ShowUnit, _: Call) -> Shown | None:
        await self._changes.wait_within(AGAIN_S, lambda: self._group is not None)
        runner = self._runners.get(request.name)
        if runner is None:
            return None
        if not request.with_processes or runner.status.phase in DOWN:
            return Shown(runner.run)
        is_once = plan.runs_once(self._cluster.state, runner.name)
        nodes = self._cluster.state.view.members if is_once else [self._cluster.node]
        answers = await self._supervisor.rpc.ask_all(nodes, ListProcesses(runner.choice))
        found = sorted((node, *one) for node, some in answers.items() for one in some)
        return Shown(runner.run, found[:MOST_SHOWN])

    async def _answer_list(self, request: ListProcesses, _: Call) -> list[tuple[int, str]]:
        pids = await self._supervisor.lineages.list_running(request.choice)
        return await by_own_thread(lambda: _read_commands(pids))

    async def _answer_control(self, request: ControlUnit, _: Call) -> None:
        await self._changes.wait_within(AGAIN_S, lambda: self._group is not None)
        for runner in [one for one in self._runners.values() if request.name in {"", one.name}]:
            if request.action == "reload":
                await runner.reload(waits=request.waits)
            elif request.action == "reset-failed":
                runner.apply(lifecycle.on_reset)
            elif request.action == "reread" and runner.status.phase not in DOWN:
                with contextlib.suppress(OSError):
                    await runner.reread()
            elif request.action == "kill-main":
                await self._supervisor.signal(runner.run.main, request.number)
            elif request.action == "kill":
                await self._supervisor.lineages.signal(runner.choice, request.number)
