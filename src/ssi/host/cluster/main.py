# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's process: set up, serve, end."""

from __future__ import annotations

import asyncio
import logging
import signal

from ssi.common.hostmessages import Log
from ssi.common.logline import HOST, LineFormatter
from ssi.host.capacity import raise_file_limit
from ssi.host.cluster.control import Control
from ssi.host.cluster.diskspace import watch_disk_space
from ssi.host.cluster.history import append_log
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor import Supervisor
from ssi.host.net.switch import Switch
from ssi.host.uml.process import become_subreaper

logger = logging.getLogger(__name__)


async def _run(place: ClusterPlace, ready: int, root: int) -> None:
    spec = ClusterSpec.from_json(place.spec.read_text())
    async with Switch.running() as switch, asyncio.TaskGroup() as group:
        supervisor = Supervisor(spec, switch, group, root)
        supervisor.dispatcher.on(Log, lambda log, member: append_log(place, member.number, log))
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
        asyncio.run(_run(place, ready, root))
    except Exception:
        logger.exception("the supervisor ends")
        return 1
    return 0
