# SPDX-License-Identifier: GPL-2.0-or-later
"""Carries out the life cycle of one unit on this node."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import signal
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.tools import OWN_PATH
from ssi.node.base.processes import find_start
from ssi.node.base.scripts import read_script
from ssi.node.cluster.cluster import Cluster
from ssi.node.process.supervision import ServiceProcess, ServiceSupervisor
from ssi.node.services.engine import lifecycle
from ssi.node.services.engine.lifecycle import DOWN, SKIPPED, SUCCESS, UP, Phase
from ssi.node.services.units import execution, forwarding, journal, plan, sockets
from ssi.node.services.units.catalog import Catalog
from ssi.node.services.units.checks import find_fault
from ssi.node.services.units.commands import PREFIX, Commands, Sockets
from ssi.node.services.units.conditions import find_unmet
from ssi.node.services.units.following import Follower
from ssi.node.services.units.notices import NOTIFY_SOCKET, Notices
from ssi.node.services.units.standing import Run, Standing
from ssi.node.services.units.syntax import parse_signal
from ssi.node.services.units.unit import Unit, make_rules
from ssi.node.userland.inside import in_userland
from ssi.node.userland.launcher import Program

logger = logging.getLogger(__name__)

STRAYS_S = 30.0


class Runner(Standing):
    """A unit on this node.

    lifecycle.py decides each status, and the status is saved before its action begins, so the next
    ssid goes on from there. One action runs at a time: a new action cancels the former one, whose
    outcome then counts for nothing.

    A unit must not start here while a former node still holds it. So a start waits until the
    replicated state has this node's report, and each node that holds the unit is meant to run it.
    An instance for one connection does not wait: only this node knows it.
    """

    def __init__(
        self,
        run: Run,
        cluster: Cluster,
        supervisor: ServiceSupervisor,
        changes: Changes,
        list_sockets: Callable[[Run], Sockets],
        notices: Notices,
    ) -> None:
        super().__init__(run, cluster, changes, list_sockets)
        self.fds: list[int] = []
        """A socket unit's sockets, or an instance's connection."""
        self.follower = Follower(self, supervisor, notices)
        self._supervisor = supervisor
        self._notices = notices
        self._commands = Commands(supervisor)
        self._prefix = f"{PREFIX}{self.lineage:x}."
        self._opening: asyncio.Task[None] | None = None

    async def follow(self) -> None:
        """Do what the status asks for, until cancelled; the unit's processes survive that."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.repeat(lambda: self.status.action, self._act))
            group.create_task(self.repeat(lambda: self.status.main, self.follower.watch))
            group.create_task(self.repeat(lambda: self.status.deadline, self._wait_deadline))
            group.create_task(self.repeat(lambda: self.status.alarm, self._wait_alarm))
            group.create_task(self._write_journal())

    async def repeat(
        self, read: Callable[[], object], work: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        """Begin `work` anew whenever a value changes."""
        while True:
            value = read()

            async def unless_changed(value: object = value) -> None:
                if read() == value:
                    await work()

            async with asyncio.TaskGroup() as group:
                task = group.create_task(unless_changed())
                await self._changes.wait_for(lambda value=value: read() != value)  # type: ignore[misc]
                task.cancel()

    async def _write_journal(self) -> None:
        while True:
            await self._changes.wait_for(lambda: bool(self._lines))
            lines, self._lines = self._lines, []
            for text, is_error in lines:
                logger.log(
                    logging.WARNING if is_error else logging.DEBUG, "%s: %s", self.name, text
                )
            await in_userland(lambda lines=lines: journal.write(self.name, lines))  # type: ignore[misc]

    async def _wait_deadline(self) -> None:
        if (deadline := self.status.deadline) is not None:
            await asyncio.sleep(deadline - time.monotonic())
            if self.status.deadline == deadline:
                self.apply(lifecycle.on_timeout)

    async def _wait_alarm(self) -> None:
        if (alarm := self.status.alarm) is not None:
            await asyncio.sleep(alarm - time.monotonic())
            # ssid may have been away, and not the service.
            await self._notices.collect(everywhere=self.floats)
            if self.status.alarm == alarm:
                self.apply(lifecycle.on_watchdog)

    # -- the phases' actions -----------------------------------------------------------------------

    async def _act(self) -> None:
        phase, action = self.status.phase, self.status.action
        self._forget_jobs()
        actions: dict[Phase, Callable[[], Awaitable[tuple[str, str] | None]]] = {
            Phase.WAITING: self._wait_turn,
            Phase.PREPARE: self._prepare,
            Phase.FIND: self.follower.find_first,
            Phase.KILL: self._kill,
            Phase.FINAL: self._clean,
            **dict.fromkeys(lifecycle.COMMANDS, self._run_command),
        }
        if phase not in actions:
            self._commands.close()
            return
        try:
            outcome = await actions[phase]()
        except (OSError, SsiError, ValueError) as error:
            outcome = "resources", str(error)
        if outcome and self.status.action == action:
            self.apply(lifecycle.on_done, *outcome)

    def _forget_jobs(self) -> None:
        launcher = self._supervisor.launcher
        has_main = self.status.main or self.status.control
        used = {f"{self._prefix}{self.status.action}", has_main and self.run.main.key}
        for key in launcher.keys - used:
            if key.startswith(self._prefix):
                launcher.forget(key)

    async def reread(self) -> str:
        """Read the unit's files again; return why the unit cannot start, or ""."""

        def load() -> tuple[Unit, list[str]]:
            catalog = Catalog()
            unit = catalog.load(self.name)
            return unit, catalog.list_sockets(unit)

        unit, its = await in_userland(load)
        if not unit.paths or unit.name != self.name:
            return "the unit is masked" if unit.is_masked else "the unit is not found"
        fault = find_fault(unit)
        # A running command's place in its list must keep its meaning.
        is_at_rest = self.status.phase not in lifecycle.COMMANDS
        if not fault and is_at_rest and (not self.status.main or unit.all("ExecStart")):
            self.rules = make_rules(unit)
            self.update(unit=unit, sockets=tuple(its))
        return fault

    async def _wait_turn(self) -> tuple[str, str]:
        if fault := await self.reread():
            return "bad-setting", fault
        cluster, name = self._cluster, self.name

        def is_turn() -> bool:
            state = cluster.known
            is_held = state and plan.find_report(state, name, cluster.node) == self.report
            if not (state and is_held):
                return False
            return plan.is_free(state, name) and not plan.must_wait_to_start(
                state, name, cluster.node
            )

        if self.run.parent:
            return SUCCESS, ""
        await self._changes.wait_for(is_turn)
        if need := plan.find_failed_need(cluster.state, name, cluster.node):
            return "dependency", f"{need}, which the unit needs, has failed"
        if self.run.unit.kind == "service" and plan.runs_once(cluster.state, name):
            await self._supervisor.clear(self.choice, name, timeout_s=STRAYS_S)
        await self._supervisor.wait_disks()
        return SUCCESS, ""

    async def _prepare(self) -> tuple[str, str]:
        unit = self.run.unit
        self.update(own_run=not plan.runs_once(self._cluster.state, self.run.parent or self.name))
        for kind, result in ("Condition", SKIPPED), ("Assert", "assert"):
            if any(key.startswith(f"Unit.{kind}") for key in unit.settings) and (
                unmet := await in_userland(lambda kind=kind: find_unmet(unit, kind))  # type: ignore[misc]
            ):
                return result, unmet
        if unit.flag("DynamicUser"):
            user = execution.name_user(unit)
            argv = ["sh", "-c", read_script("add-account.sh"), "sh", user, unit.one("Group", user)]
            key = f"{self._prefix}{self.status.action}"
            await self._commands.run_helper(key, unit, Program(argv, {"PATH": OWN_PATH}))
        if unit.kind in {"service", "socket"}:
            await self.in_its_view(lambda: execution.make_directories(unit))
        if self.name == forwarding.SOCKET:
            await in_userland(forwarding.give_up_link)
        if unit.kind == "socket" and not self.fds:
            self._opening = asyncio.create_task(self._open_sockets(unit))
            await asyncio.shield(self._opening)
        return SUCCESS, ""

    async def _open_sockets(self, unit: Unit) -> None:
        self.fds = await self.in_its_view(lambda: sockets.open_sockets(unit))
        for index, fd in enumerate(self.fds):
            self._supervisor.launcher.keep(f"{self._prefix}{index}", fd)

    def take_sockets(self) -> None:
        """Take over the sockets that the launcher has kept for this unit."""
        kept = self._supervisor.launcher.kept
        while (key := f"{self._prefix}{len(self.fds)}") in kept:
            self.fds.append(kept.pop(key))

    def _list_variables(self) -> dict[str, str]:
        unit, status = self.run.unit, self.status
        variables = {"INVOCATION_ID": self.run.invocation, "SSI_NODE": str(self._cluster.node)}
        if status.main:
            variables["MAINPID"] = str(status.main)
        if unit.notifies:
            variables["NOTIFY_SOCKET"] = NOTIFY_SOCKET
        if unit.watchdog_s and status.phase is Phase.START:
            variables["WATCHDOG_USEC"] = str(round(unit.watchdog_s * 1e6))
        if status.phase in {Phase.STOP, Phase.STOP_POST}:
            variables |= lifecycle.describe_end(status)
        return variables

    async def _run_command(self) -> None:
        unit, status = self.run.unit, self.status
        command = lifecycle.find_command(self.rules, status)
        assert command
        variables = self._list_variables()
        own = (
            [("connection", fd) for fd in self.fds]
            if self.run.parent
            else self._list_sockets(self.run)
        )
        key, given = f"{self._prefix}{status.action}", own if status.phase is Phase.START else None
        try:
            process = await self._commands.start(key, unit, command, self.mark, variables, given)
        except (FileNotFoundError, PermissionError) as error:
            if "-" in command.flags:
                self.log(f"ignored: {error}")
            if self.status.action == status.action:
                self.apply(lifecycle.on_not_executed, str(error))
            return
        if self.status.action != status.action:
            return
        is_main = lifecycle.is_main(self.rules, status)
        if status.phase is Phase.START and unit.type != "forking" and not status.main:
            self.follower.note(process)
        self.apply(lifecycle.on_spawned, process.pid)
        if not is_main:
            end = await self._supervisor.wait(process)
            if self.status.action == status.action:
                self.apply(lifecycle.on_exited, end.code)

    def _list_jobs(self) -> list[ServiceProcess]:
        launcher = self._supervisor.launcher
        jobs = (
            (key, launcher.pid_of(key)) for key in launcher.keys if key.startswith(self._prefix)
        )
        return [ServiceProcess(pid, find_start(pid), key) for key, pid in jobs if pid]

    async def _kill(self) -> tuple[str, str]:
        unit, supervisor = self.run.unit, self._supervisor
        number, timeout_s = (
            parse_signal(unit.one("KillSignal", "TERM")),
            unit.timeout("TimeoutStopSec"),
        )
        if self.status.result == lifecycle.WATCHDOG:
            number = parse_signal(unit.one("WatchdogSignal", "ABRT"))
        if not unit.flag("SendSIGKILL", default=True):
            timeout_s = math.inf  # the unit stays held: its data allows no second process
        if unit.kill_mode == "none" or unit.kind in {"timer", "target"}:
            return SUCCESS, ""
        began_s = time.monotonic()
        if unit.kill_mode != "control-group":
            limit_s = timeout_s if timeout_s < math.inf else None
            for process in (*self._list_jobs(), self.run.main):
                await supervisor.stop(process, number, timeout_s=limit_s, group=False)
        if unit.kill_mode != "process":
            await self._end_all(number if unit.kill_mode != "mixed" else signal.SIGKILL, timeout_s)
        if self.status.control and self.status.control == self.run.main.pid:
            with contextlib.suppress(TimeoutError):
                end = await asyncio.wait_for(supervisor.wait(self.run.main), 1)
                self.apply(lifecycle.on_killed, end.code)
        is_late = time.monotonic() - began_s >= timeout_s
        await self._changes.wait_within(1, lambda: not self.status.main)
        return (lifecycle.TIMEOUT, "the processes had to be killed") if is_late else (SUCCESS, "")

    async def _end_all(self, number: int, timeout_s: float) -> None:
        lineages = self._supervisor.lineages
        choices = lineages.everywhere(self.choice)
        await lineages.end(choices, self.name, timeout_s=timeout_s, number=number)

    def _close_sockets(self) -> None:
        for index, fd in enumerate(self.fds):
            self._supervisor.launcher.drop(f"{self._prefix}{index}")
            os.close(fd)
        self.fds = []

    def close(self) -> None:
        """Forget a unit that is down."""
        self._close_sockets()
        self._commands.close()
        self._forget_jobs()
        self.path.unlink(missing_ok=True)

    async def _clean(self) -> tuple[str, str]:
        unit = self.run.unit
        if unit.all("ExecStopPost") and unit.kill_mode not in {"process", "none"}:
            await self._end_all(signal.SIGKILL, 0)
        if self._opening:  # a stop does not end the thread that opens the sockets
            await asyncio.wait([self._opening])
        self._close_sockets()
        if unit.kind in {"service", "socket"} and self.status.result != SKIPPED:
            restarts = self.status.wanted

            def remove() -> None:
                execution.remove_directories(unit, restarts=restarts)
                sockets.remove_files(unit)

            await self.in_its_view(remove)
            await self._supervisor.sync()
        return SUCCESS, ""

    async def reload(self, *, waits: bool) -> None:
        """Reload the unit once its start or last reload is over; raises SsiError."""
        if not waits and self.status.phase not in UP:
            return  # the caller may be a command of this start
        await self._changes.wait_for(lambda: self.status.phase in {*UP, *DOWN, Phase.AUTO_RESTART})
        if self.status.phase not in UP:
            raise SsiError(f"{self.name} is not active, cannot reload.")
        unit = self.run.unit
        if unit.one("Type") == "notify-reload":
            number = parse_signal(unit.one("ReloadSignal", "HUP"))
            await self._supervisor.signal(self.run.main, number)
        self.apply(lifecycle.on_reload)
        await self._changes.wait_for(lambda: not waits or self.status.phase is not Phase.RELOAD)
        if not self.status.ok:
            raise SsiError(f"Job for {self.name} failed: {self.status.reason}.")
