# SPDX-License-Identifier: GPL-2.0-or-later
"""An active timer or socket waits for its event, and then has its service started."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import socket
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from ssi.common.changes import Changes
from ssi.node.base.waiting import wait_readable
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.services import Verb
from ssi.node.services.units import plan, timers
from ssi.node.services.units.orders import give
from ssi.node.services.units.runner import Runner
from ssi.node.userland.inside import in_userland

CLOCK_S = 60.0
"""A timer notices within this time that the clock was set."""

PAUSE_S = 1.0
"""A socket starts a service that fails no more often than this."""


def _name_stamp(runner: Runner) -> Path:
    return timers.STAMPS / f"stamp-{runner.name}"


def _read_times(runner: Runner) -> tuple[float, Mapping[str, dt.tzinfo]]:
    """Return when a timer elapsed last, and its time zones."""
    names = {timers.parse_event(text).zone for text in runner.run.unit.all("OnCalendar")}
    stamp = _name_stamp(runner)
    return stamp.stat().st_mtime if stamp.exists() else 0, {
        one: timers.read_zone(one) for one in names
    }


def _write_stamp(stamp: Path, moment: float) -> None:
    stamp.parent.mkdir(parents=True, exist_ok=True)
    with stamp.open("w") as file:
        os.utime(file.fileno(), (moment, moment))
        os.fsync(file.fileno())


def _runs(cluster: Cluster, service: str) -> bool:
    state = cluster.state
    reports = state.services.list_reports(state.view, service)
    nodes = plan.list_nodes(state, service)
    return any(one.holds for one in reports) or any(
        plan.is_starting(state, service, n) for n in nodes
    )


async def follow_timer(runner: Runner, cluster: Cluster) -> None:
    """Start the timer's service each time that the timer elapses, until cancelled."""
    unit, began = runner.run.unit, runner.run.began
    last, zones = await in_userland(lambda: _read_times(runner))
    booted = min(one.time for one in cluster.state.view.transitions)
    bases = {"OnActiveSec": began, "OnBootSec": booted, "OnStartupSec": booted}
    if last > booted:
        bases |= {"OnUnitActiveSec": last, "OnUnitInactiveSec": last}
    if last < began and not unit.flag("Persistent"):
        # The next init node must not repeat what has elapsed in this life of the cluster.
        last = began if last > booted else 0
    while True:
        if _runs(cluster, unit.triggered):
            bases["OnUnitActiveSec"] = time.time()
            runner.update(due=None)
            await cluster.changes.wait_for(lambda: not _runs(cluster, unit.triggered))
            bases["OnUnitInactiveSec"] = time.time()
        due = timers.find_elapse(unit, last, bases, zones)
        runner.update(due=due, elapsed=last)
        if due is None or due > time.time():
            left_s = min(CLOCK_S, due - time.time()) if due else None
            await cluster.changes.wait_within(left_s, lambda: _runs(cluster, unit.triggered))
            continue
        last = time.time()
        await in_userland(lambda moment=last: _write_stamp(_name_stamp(runner), moment))  # type: ignore[misc]
        await give(cluster, Verb.START, [unit.triggered], is_manual=False)
        bases |= {"OnUnitActiveSec": last, "OnUnitInactiveSec": last}


async def _wait_client(fds: Sequence[int]) -> int:
    waits = {asyncio.create_task(wait_readable(fd)): fd for fd in fds}
    try:
        done, _ = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        return waits[done.pop()]
    finally:
        for task in waits:
            task.cancel()
        await asyncio.wait(waits)


async def follow_socket(
    runner: Runner, cluster: Cluster, changes: Changes,
    serve: Callable[[Runner, int], Awaitable[None]],
) -> None:  # fmt: skip
    """Start the socket's service for each client, or `serve` each connection; until cancelled."""
    unit, node = runner.run.unit, cluster.node

    def is_served() -> bool:
        report = plan.find_report(cluster.state, unit.triggered, node)
        return bool(report and report.holds) or plan.is_starting(
            cluster.state, unit.triggered, node
        )

    with contextlib.ExitStack() as stack:
        # The unit's stop closes its own descriptors at any time.
        lines = [stack.enter_context(socket.socket(fileno=os.dup(fd))) for fd in runner.fds]
        by_fd = {line.fileno(): line for line in lines}
        while lines:
            await changes.wait_for(lambda: not is_served())
            ready = by_fd[await _wait_client(list(by_fd))]
            if unit.flag("Accept"):
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    await serve(runner, ready.accept()[0].detach())
            elif not is_served():
                await give(cluster, Verb.START, [unit.triggered], is_manual=False)
                await asyncio.sleep(PAUSE_S)
