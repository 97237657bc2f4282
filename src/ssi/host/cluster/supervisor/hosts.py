# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts each node's kernel on its host: here, or through the agent on a remote host."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import itertools
import os
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import SsiError, UsageError
from ssi.common.hostmessages import FileTail, NodeFaults
from ssi.common.mirrordisk import STORAGE_NODES
from ssi.host.build.ext4 import make_ext4
from ssi.host.build.virtiofsd import virtiofsd_argv
from ssi.host.capacity import check_room
from ssi.host.cluster.disks.images import HeldImage
from ssi.host.cluster.disks.tails import restore_tails
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor.background import attempt, keep_running
from ssi.host.cluster.supervisor.modes import Mode
from ssi.host.cluster.supervisor.roots import RootAccess, choose_root
from ssi.host.disk import PRIVATE, make_blank
from ssi.host.net.published import select_published
from ssi.host.net.switch import Switch
from ssi.host.net.uplink import NoUplink, uplink_of_node
from ssi.host.nodes.backtrace import log_backtrace
from ssi.host.nodes.node import Attachments, VirtualNode
from ssi.host.nodes.specs import Disk, NodeSpec
from ssi.host.nodes.virtiofs import serving
from ssi.host.nodes.writecache import lose_cache
from ssi.host.remote.link import Files, RemoteHost, read_files
from ssi.host.remote.messages import BootKernel, CheckHost
from ssi.host.remote.placement import MAIN, parse_host
from ssi.host.syscalls import memfd_create
from ssi.host.volume import Volume, check_volumes, parse_volume, render_targets

SERVING_MIB = 4
"""The extra memory of a node on the main host for each remote host's node that it may serve."""

Notify = Callable[[str], None]


class Hosts:
    """The hosts of one cluster. A node stays on its host until the user chooses another."""

    def __init__(
        self, spec: ClusterSpec, mode: Mode, switch: Switch, group: asyncio.TaskGroup, root: int
    ) -> None:
        """`root` is the descriptor with the root disk's lock, which each kernel inherits."""
        self._spec = spec
        self._place = ClusterPlace(spec.id)
        self._mode = mode
        self._switch = switch
        self._group = group
        self._root_lock = root
        self._root = choose_root(spec, root)
        self._kernel = HeldImage(spec.kernel, self._place.state / "linux")
        self._ramdisk = HeldImage(spec.ramdisk, self._place.state / "ramdisk")
        self.notes: list[str] = []
        """Notes on missing features, for the user who starts the cluster."""
        self._driver = spec.choose_driver()
        cpus = max((role.cpus or spec.cpus for role in spec.roles), default=spec.cpus)
        self._runner = mode.open_runner(cpus)
        self._lock_file = None if spec.kind.has_interconnect else memfd_create("locks")
        """Takes the place of the DLM for the locks on files in volumes."""
        self.read_clock = self._runner.read_clock
        self.end_debugging = self._runner.end_debugging
        self._tasks = [
            group.create_task(keep_running("the assignment of nodes to CPUs", self._runner.watch))
        ]
        self._runs = itertools.count(1)
        self._running: set[int] = set()
        self._names: dict[int, str] = {}
        self._remote: dict[str, RemoteHost] = {}
        self._images: dict[str, list[str]] = {}
        """The names of the kernel and the ramdisk that were last sent to each remote host."""

    def close(self) -> None:
        """Close the links to remote hosts, and release the images."""
        for task in self._tasks:
            task.cancel()
        self._kernel.close()
        self._ramdisk.close()
        if self._lock_file is not None:
            os.close(self._lock_file)

    def name_of(self, node: int) -> str:
        """Return the host on which `node` runs, has run last, or would run."""
        return self._names.get(node, MAIN)

    def list_names(self) -> dict[int, str]:
        """Return the host of each node that has ever run; empty without remote hosts."""
        return dict(self._names) if set(self._names.values()) - {MAIN} else {}

    def count_cpus(self, name: str) -> int:
        """Return the number of CPUs of a host."""
        return len(os.sched_getaffinity(0)) if name == MAIN else max(1, self._remote[name].cpus)

    def disk_of(self, node: int) -> Path | None:
        """Return the file that `node` gets as its root disk; None if it has no direct access."""
        disk = self._find_root(node).disk
        return disk.path if disk else None

    def _find_root(self, node: int) -> RootAccess:
        return self._root.find_access(node, is_remote=self.name_of(node) != MAIN)

    def _list_volumes(self, node: int) -> list[Volume]:
        volumes = map(parse_volume, self._spec.of_node(node).volumes)
        return sorted(volumes, key=lambda volume: volume.target)

    async def restore_tails(self, node: int, tails: Sequence[FileTail], faults: NodeFaults) -> None:
        """Give the disk of a node that has crashed the remains of its unsynced appends."""
        images = self._kernel.find(), self._ramdisk.find()
        chance = self._mode.fix_chance(f"tails of node{node}")
        await asyncio.to_thread(
            restore_tails, self._place, node, tails, faults, images, self._root_lock, chance
        )

    @contextlib.contextmanager
    def booting(self, nodes: Collection[int]) -> Iterator[None]:
        """Share this host's CPUs evenly among those of `nodes` that boot during the block."""
        local = {node for node in nodes if self.name_of(node) == MAIN} - self._running
        rotate = partial(self._runner.rotate, local)
        rotating = self._group.create_task(
            attempt("the rotation of booting nodes among the CPUs", rotate)
        )
        try:
            yield
        finally:
            rotating.cancel()

    async def pause(self, local_kernels: Collection[int]) -> None:
        """Stop these kernels, all those on remote hosts, and their clocks; raises SsiError."""
        guarded = self._spec.guarded
        remote = (host.set_paused(paused=True, guarded=guarded) for host in self._remote.values())
        await asyncio.gather(*remote, self._runner.pause(local_kernels, guarded=guarded))

    async def resume(self) -> None:
        """Resume all kernels."""
        await self._runner.resume()
        guarded = self._spec.guarded
        await asyncio.gather(
            *(host.set_paused(paused=False, guarded=guarded) for host in self._remote.values())
        )

    async def prepare(self, wanted: Mapping[int, str], notify: Notify) -> None:
        """Prepare the `wanted` hosts of new nodes for booting them, or raise SsiError."""
        for node, name in wanted.items():
            if parse_host(name) != MAIN and self._spec.disks > 1 and node in STORAGE_NODES:
                raise UsageError(f"node{node} has a mirror disk, so it must run on this host")
            if name != MAIN and (self._spec.data_mib or self._spec.volumes):
                raise UsageError("a cluster with volumes or data disks must run on one host")
            if (named := self._spec.names.hosts) and node not in named:
                raise UsageError(
                    f"node{node} has no role, so it cannot be started",
                    hint=f"the cluster's nodes are {', '.join(named.values())}",
                )
            check_volumes(self._list_volumes(node))
        counts = collections.Counter(wanted.values())
        check_room(counts.pop(MAIN, 0), sum(self.name_of(node) == MAIN for node in self._running))
        if counts:
            try:
                files = await asyncio.to_thread(
                    read_files, linux=self._kernel.find(), ramdisk=self._ramdisk.find()
                )
            except OSError as error:
                raise SsiError(f"{error.filename}: {error.strerror}") from error
            await asyncio.gather(*(self._prepare(*one, files, notify) for one in counts.items()))
        self._names |= {node: name for node, name in wanted.items() if node not in self._running}

    async def _prepare(self, name: str, count: int, files: Files, notify: Notify) -> None:
        spec = self._spec
        if name not in self._remote or self._remote[name].loss:
            taken = {host.trunk for host in self._remote.values() if not host.loss}
            trunk = next(number for number in itertools.count(1) if number not in taken)
            self._remote[name] = RemoteHost(name, trunk, self._switch)
            self._tasks.append(
                self._group.create_task(self._remote[name].run(spec.cpus, spec.choice))
            )
        check = CheckHost(count, list(files), spec.guarded, spec.cpus, spec.choice)
        try:
            await self._remote[name].prepare(check, files, notify)
        except SsiError as error:
            raise SsiError(f"host {name}: {error}", hint=error.hint) from error
        self._images[name] = list(files)

    @contextlib.asynccontextmanager
    async def run_node(self, node: int, token_ms: int) -> AsyncIterator[VirtualNode]:
        """Run a node during the block; afterwards no frame of the node passes the switch."""
        for log in (self._place.console_log(node), self._place.driver_log(node)):
            log.unlink(missing_ok=True)
        run = self._run_local if self.name_of(node) == MAIN else self._run_remote
        name = f"n{node}-{os.getpid()}-{next(self._runs)}"
        self._running.add(node)
        try:
            async with run(node, name, token_ms) as virtual, self._uplinked(node):
                yield virtual
            if virtual.panic:
                frames = self._driver.find_frames(virtual.console.past.decode(errors="replace"))
                chore = partial(log_backtrace, node, frames, self._kernel.find())
                self._group.create_task(attempt(f"the backtrace of node{node}", chore))
        finally:
            await self._switch.detach(node)
            self._running.remove(node)

    @contextlib.asynccontextmanager
    async def _uplinked(self, node: int) -> AsyncIterator[None]:
        """Give `node` its uplink, or record why it has none; raises PortTaken."""
        uplink = uplink_of_node(node, self._spec.kind.mtu)
        published = select_published(self._spec.publish, node)
        async with contextlib.AsyncExitStack() as stack:
            try:
                running = self._mode.run_uplink(self._switch, uplink, published)
                await stack.enter_async_context(running)
            except NoUplink as error:
                if published:
                    raise
                if str(error) not in self.notes:
                    self.notes.append(str(error))
            yield

    @contextlib.asynccontextmanager
    async def _run_local(self, node: int, name: str, token_ms: int) -> AsyncIterator[VirtualNode]:
        cluster, place = self._spec.of_node(node), self._place
        make_blank(place.swap(node), cluster.swap_mib << 20)
        place.swap(node).chmod(PRIVATE)
        data = place.data(node) if cluster.data_mib else None
        if data and not data.exists():
            chance = self._mode.fix_chance(f"disk of node{node}")
            await asyncio.to_thread(make_ext4, data, cluster.data_mib << 20, chance)
        root = self._find_root(node)
        serving_mib = SERVING_MIB * sum(name != MAIN for name in self._names.values())
        async with contextlib.AsyncExitStack() as stack:
            servers = await stack.enter_async_context(self._serving_volumes(node, name))
            undo_log = stack.enter_context(os.fdopen(memfd_create("undo"), "rb")) if data else None
            spec = NodeSpec(
                node=node,
                kernel=self._kernel.find(),
                ramdisk=self._ramdisk.find(),
                root=root.disk,
                root_parameter=root.setting,
                swap=place.swap(node),
                data=Disk(data, undo_log=undo_log.fileno()) if data and undo_log else None,
                memory_mib=cluster.memory_mib + serving_mib,
                name=name,
                directory=place.sockets,
                guarded=cluster.guarded,
                cpus=cluster.cpus,
                mtu=cluster.kind.mtu,
                is_durable=cluster.is_durable,
                volumes=[*servers.values()],
                lock_file=self._lock_file,
                extra=tuple(self._list_parameters(node, token_ms)),
            )
            attachments = Attachments(
                network=await self._switch.attach(node),
                held=self._root_lock,
                console_log=place.console_log(node),
                driver_log=place.driver_log(node),
                servers=servers.keys(),
                name=cluster.names.name(node),
            )
            async with self._runner.run_node(spec, attachments) as virtual:
                with place.groups.open("a") as groups:
                    groups.write(f"{virtual.process.group}\n")
                yield virtual
            if data and undo_log:
                await asyncio.to_thread(lose_cache, undo_log, data, virtual.tear_seed)

    @contextlib.asynccontextmanager
    async def _serving_volumes(self, node: int, name: str) -> AsyncIterator[dict[int, Path]]:
        """Serve the volumes to one kernel; yields the sockets by the servers' process groups."""
        async with contextlib.AsyncExitStack() as stack:
            sockets = {}
            for number, volume in enumerate(self._list_volumes(node)):
                path = self._place.sockets / f"{name}.{number}"
                with self._place.driver_log(node).open("ab") as log:
                    server = serving(virtiofsd_argv(), volume, number, path, log)
                    sockets[await stack.enter_async_context(server)] = path
            yield sockets

    @contextlib.asynccontextmanager
    async def _run_remote(self, node: int, name: str, token_ms: int) -> AsyncIterator[VirtualNode]:
        cluster, place, host = self._spec, self._place, self._remote[self.name_of(node)]
        if host.loss or not host.cpus:
            raise SsiError(f"node{node} cannot be started: its host {host.name} was lost")
        kernel, ramdisk = self._images[host.name]
        order = BootKernel(
            node,
            kernel,
            ramdisk,
            cluster.memory_mib,
            cluster.swap_mib,
            name,
            cluster.guarded,
            cluster.cpus,
            tuple(self._list_parameters(node, token_ms)),
        )
        await self._switch.route(node, host.trunk)
        async with host.run_node(order, place.console_log(node), place.driver_log(node)) as virtual:
            yield virtual

    def _list_parameters(self, node: int, token_ms: int) -> Iterator[str]:
        """Yield the cluster's parameters for the nodes' kernel command lines."""
        yield f"ssi.token_ms={token_ms}"
        yield from self._find_root(node).parameters
        if volumes := self._list_volumes(node):
            yield f"ssi.volumes={render_targets(volumes)}"
        if self._spec.roles:
            yield f"ssi.roles={self._spec.names}"
        # The oldest ramdisks reject this parameter before their hello can reveal their version.
        if self._spec.addresses != (CLUSTER_ADDRESS,):
            yield f"ssi.address={','.join(self._spec.addresses)}"
