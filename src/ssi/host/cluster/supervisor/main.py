# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's entry point: assembles its parts, serves the control socket, and shuts down."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import signal
from collections.abc import Container
from functools import partial

from ssi.common.hostmessages import Director, Log, ProgramLog
from ssi.common.logline import HOST, LineFormatter
from ssi.host.capacity import raise_file_limit
from ssi.host.cluster.date import read_date
from ssi.host.cluster.disks.space import watch_disk_space
from ssi.host.cluster.history import append_log
from ssi.host.cluster.programlogs import append_lines
from ssi.host.cluster.spec import ABANDONED, ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor.background import keep_running
from ssi.host.cluster.supervisor.control import ControlServer
from ssi.host.cluster.supervisor.hosts import Hosts
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.cluster.supervisor.modes import Mode, choose_mode
from ssi.host.cluster.supervisor.publishing import Publishing
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.net.switch import PortKind, Switch
from ssi.host.processes import become_subreaper

logger = logging.getLogger(__name__)


def _log(place: ClusterPlace, log: Log, node: LiveNode) -> None:
    """Append a node's log line, with its time corrected for an injected clock skew."""
    time_us = max(0, log.time - round(node.faults.skew_s * 1e6))
    append_log(place, node.number, dataclasses.replace(log, time=time_us))


async def _watch_switch(switch: Switch, nodes: Container[int]) -> None:
    """Raise SwitchLost, which terminates the cluster, when the switch exits."""
    while True:
        port = await switch.wait_closed()
        if port.kind is PortKind.UPLINK and port.node in nodes:
            logger.warning("node%d has lost its uplink: the uplink process has exited", port.node)


def _set_date(record: logging.LogRecord) -> bool:
    record.created = read_date()
    return True


async def _run(spec: ClusterSpec, mode: Mode, ready: int, root: int) -> int:
    place = ClusterPlace(spec.id)
    async with mode.run_switch() as switch, asyncio.TaskGroup() as group:
        key = mode.read_key()
        if not spec.kind.has_interconnect:
            await switch.use_only_test_network()
        if spec.captures:
            await switch.capture(place.captures)
        hosts = Hosts(spec, mode, switch, group, root)
        publishing = Publishing(switch, spec.addresses, group, has_uplinks=mode.has_uplinks)
        supervisor = Supervisor(spec, key, hosts, switch, group)
        supervisor.lines.chores.on(Log, partial(_log, place))
        supervisor.lines.chores.on(
            ProgramLog, lambda log, node: append_lines(place.programs_log(node.number), log)
        )
        supervisor.lines.chores.on(
            Director, lambda said, node: publishing.direct(node.number, said)
        )
        control = ControlServer(supervisor, publishing, mode)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, supervisor.finished.set)
        watch_space = partial(watch_disk_space, place.state, control.notify)
        watching = [
            group.create_task(_watch_switch(switch, supervisor.nodes)),
            group.create_task(keep_running("the monitoring of free disk space", watch_space)),
        ]
        await control.serve(ready)
        await supervisor.switch_off()
        await publishing.close()
        hosts.close()
        for task in watching:
            task.cancel()
    return ABANDONED if control.owner.is_abandoned else 0


def main(place: ClusterPlace, ready: int, root: int) -> int:
    """Run the supervisor of the cluster at `place` until the cluster ends.

    `root` is the descriptor with the root disk's lock.
    """
    log = logging.FileHandler(place.supervisor_log)
    log.setFormatter(LineFormatter(HOST, "supervisor"))
    log.addFilter(_set_date)
    logging.basicConfig(handlers=[log], level=logging.INFO)
    become_subreaper()
    raise_file_limit()
    try:
        spec = ClusterSpec.from_json(place.spec.read_text())
        mode = choose_mode(spec)
        with asyncio.Runner(loop_factory=mode.make_loop) as runner:
            return runner.run(_run(spec, mode, ready, root))
    except Exception:
        logger.exception("the supervisor is exiting after an error")
        return 1
