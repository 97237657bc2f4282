# SPDX-License-Identifier: GPL-2.0-or-later
"""The node daemon: one TaskGroup with a task for each service."""

from __future__ import annotations

import asyncio
import socket
from functools import partial

from ssi.node import (
    daemonlogs,
    features,
    health,
    heap,
    kernellog,
    nodefiles,
    standstill,
    withdrawal,
)
from ssi.node.address.service import ClusterAddress
from ssi.node.applets.api import Api
from ssi.node.applets.fastnode import Fastnode
from ssi.node.applets.init import InitApplets
from ssi.node.applets.loadlevel import Loadlevel
from ssi.node.applets.migrate import Migrate
from ssi.node.applets.onall import Onall
from ssi.node.applets.onnode import Onnode
from ssi.node.applets.process import ProcessApplets
from ssi.node.applets.query import Query
from ssi.node.applets.registers import RegisterApplet
from ssi.node.applets.saved import SavedApplets
from ssi.node.applets.services import ServiceApplet
from ssi.node.applets.spawndaemon import KeepaliveApplets
from ssi.node.boot import Boot
from ssi.node.clocks import Clocks
from ssi.node.cluster import Cluster
from ssi.node.command import forget_orphans
from ssi.node.commands import Commands
from ssi.node.console import Console
from ssi.node.corosync import Corosync
from ssi.node.health import keep_running
from ssi.node.hostline import HostLine, open_line
from ssi.node.hostlog import HostLog
from ssi.node.ics.ics import Ics
from ssi.node.init.descent import Descent
from ssi.node.init.services import InitServices
from ssi.node.launcher import Launcher
from ssi.node.leave import give_up, leave, power_off
from ssi.node.leveller.service import Leveller
from ssi.node.lineages import Lineages
from ssi.node.local import LocalServer
from ssi.node.logs import NodeLog
from ssi.node.members import Members
from ssi.node.monitor.feed import Feed
from ssi.node.proc.control import Control
from ssi.node.proc.service import Proc
from ssi.node.root import Disk
from ssi.node.rootlog import RootLog
from ssi.node.runner import Runner
from ssi.node.settings import BOOT_ID, MIRROR, Settings
from ssi.node.shared import Shared
from ssi.node.space import ProcessSpace
from ssi.node.streamline import StreamLine

KNOWN_S = 10.0
"""How long a calling program waits for the cluster's state after a start of ssid."""


def _choose_disk(settings: Settings, cluster: Cluster, host: HostLine) -> Disk:
    if settings.root != MIRROR:
        return Disk(settings.root)
    from ssi.node.mirror.service import MirroredDisk  # noqa: PLC0415 - most nodes need not load it

    return MirroredDisk(settings, cluster, host)


async def run(  # noqa: PLR0915 - only wiring
    settings: Settings, log: NodeLog, corosync: Corosync, listener: socket.socket, *,
    restarted: bool,
) -> None:  # fmt: skip
    """Run the node of `settings` until it is switched off."""
    host = HostLine(await open_line(settings.line))
    boot_id = BOOT_ID.read_text().strip()
    host.say("hello", node=settings.node, restarted=restarted, boot=boot_id)
    rootlog = RootLog(begin=not restarted)
    log.open([HostLog(host), rootlog])
    async with health.logging_end(host), asyncio.TaskGroup() as group:
        members = Members(settings.node, host, corosync)
        # Without corosync this node is not a member.
        members.on_gone = lambda: give_up(host, "corosync has ended")
        cluster = Cluster(settings.node, boot_id, members, host)
        disk = _choose_disk(settings, cluster, host)
        boot = Boot(settings, host, members, cluster, disk, group, restarted=restarted)
        launcher = Launcher(settings.node)
        if settings.is_virtual:
            Commands(StreamLine(settings.streams, host), launcher, group)
        else:
            group.create_task(asyncio.to_thread(features.log_missing))
        Console(settings.console, host)
        ics = Ics(settings.node, settings.cluster, boot_id)
        host.hear("key", ics.hear_key)
        cluster.on_change.append(lambda _, now: ics.set_members(now.view))
        space = ProcessSpace(settings, cluster, ics, launcher)
        shared = Shared(cluster, ics, launcher, space)
        proc = Proc(
            cluster, ics, launcher, space.places, Control(space.departures, space.obstacles)
        )
        lineages = Lineages(cluster, space.asking, space.places, ics)
        init = InitServices(cluster, launcher, settings.console, lineages)
        Runner(launcher).register(ics)
        leveller = Leveller(cluster, ics, space)
        address = ClusterAddress(
            settings, cluster, ics, host, leveller.loads.list_all, space.connections
        )
        local = LocalServer(listener, prepare=lambda: cluster.wait_known(within_s=KNOWN_S))
        for applets in (
            Query(settings.cluster, cluster, settings.addresses), Api(settings.cluster, cluster),
            InitApplets(cluster), RegisterApplet(cluster), ServiceApplet(cluster, lineages),
            KeepaliveApplets(cluster, space.foreign),
            Onall(ics, cluster), ProcessApplets(space.foreign, space.places, launcher),
            Onnode(cluster, ics, space, leveller), Fastnode(leveller.loads),
            Loadlevel(cluster, leveller),
            Migrate(space.departures, space.obstacles, space.members, space.pinning),
            Feed(settings.interface, cluster, ics, space),
            SavedApplets(space.saves, space.restarts),
        ):  # fmt: skip
            applets.register(local)

        async def open_node() -> None:
            async with asyncio.TaskGroup() as services:
                if await boot.run(lambda: space.open(services)):
                    for service in (
                        forget_orphans(launcher), keep_running("the root's log", rootlog.run),
                        keep_running("tidying", partial(nodefiles.tidy, cluster)),
                        proc.run(), shared.run(), keep_running("the leveller", leveller.run),
                        keep_running("the cluster address", address.run),
                    ):  # fmt: skip
                        services.create_task(service)
                    group.create_task(init.run())

        async def leave_node(how: str) -> None:
            await leveller.empty()
            members.on_gone = lambda: None
            # First: the script that ends a service needs /proc.
            await init.close()
            opening.cancel()
            if await leave(host, how, disk) and settings.is_virtual:
                power_off()  # a machine's warden first tells the other machines

        for service in (
            keep_running("the daemons' log", partial(daemonlogs.follow, log, at_end=restarted)),
            kernellog.follow(log, at_end=restarted), health.beat(host),
            standstill.watch(host, log), withdrawal.watch(host), host.listen(), cluster.run(),
            ics.run(), keep_running("the clock", Clocks(cluster, ics).run), local.run(), disk.run(),
            heap.trim(),
        ):  # fmt: skip
            group.create_task(service)
        opening = group.create_task(open_node())
        group.create_task(Descent(cluster, init.executor, host, leave_node).run())
