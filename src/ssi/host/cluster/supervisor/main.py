# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's process: set up, serve, end."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import signal
from functools import partial

from ssi.common.hostmessages import Log
from ssi.common.logline import HOST, LineFormatter
from ssi.host.capacity import raise_file_limit
from ssi.host.cluster.disks.space import watch_disk_space
from ssi.host.cluster.history import append_log
from ssi.host.cluster.spec import ABANDONED, ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor.control import Control
from ssi.host.cluster.supervisor.member import Member
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.net.switch import Switch
from ssi.host.uml.process import become_subreaper

logger = logging.getLogger(__name__)


def _log(place: ClusterPlace, log: Log, member: Member) -> None:
    """Keep a node's line, in order with the others' even if its clock is skewed."""
    time_us = max(0, log.time - round(member.faults.skew_s * 1e6))
    append_log(place, member.number, dataclasses.replace(log, time=time_us))


async def _run(place: ClusterPlace, ready: int, root: int) -> int:
    spec = ClusterSpec.from_json(place.spec.read_text())
    async with Switch.running() as switch, asyncio.TaskGroup() as group:
        supervisor = Supervisor(spec, switch, group, root)
        supervisor.dispatcher.on(Log, partial(_log, place))
        control = Control(supervisor)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, supervisor.finished.set)
        watching = [
            group.create_task(supervisor.watch_switch()),
            group.create_task(watch_disk_space(place.state, control.notify)),
        ]
        await control.serve(ready)
        await supervisor.crash(list(supervisor.members))
        await supervisor.publishing.close()
        supervisor.hosts.close()
        for task in watching:
            task.cancel()
    return ABANDONED if control.owner.is_abandoned else 0


def main(place: ClusterPlace, ready: int, root: int) -> int:
    """Run the supervisor of the cluster at `place` until the cluster ends.

    `root` is the descriptor that has the lock of the root.
    """
    log = logging.FileHandler(place.supervisor_log)
    log.setFormatter(LineFormatter(HOST, "supervisor"))
    logging.basicConfig(handlers=[log], level=logging.INFO)
    become_subreaper()
    raise_file_limit()
    try:
        return asyncio.run(_run(place, ready, root))
    except Exception:
        logger.exception("the supervisor ends")
        return 1
