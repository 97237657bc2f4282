# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs UML kernels as processes of the host: the nodes of a cluster, or one kernel for one job."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import IO

from ssi.host.nodes.node import Attachments, VirtualNode, open_wires
from ssi.host.nodes.specs import Boot, BootPlace, NodeSpec
from ssi.host.probes import find_executable_dir
from ssi.host.processes import ENVIRONMENT, ProcessGroup
from ssi.host.replay.settings import NEVER, Replay
from ssi.host.replay.slices import SliceState, make_state_file
from ssi.host.uml.activity import read_activity
from ssi.host.uml.cmdline import SharedFiles, boot_argv, node_argv, replay_argument
from ssi.host.uml.cpus import Cpus
from ssi.host.uml.descriptors import FixedDescriptors
from ssi.host.uml.links import PlainLinks
from ssi.host.uml.notify import Notification, NotifySocket
from ssi.host.uml.pauses import Pauses
from ssi.host.uml.probes import has_executable_memfd


def make_environment() -> dict[str, str]:
    """Return a kernel's environment."""
    environment = dict(ENVIRONMENT)
    # UML would write its stub to /dev/shm, which is noexec in a container.
    if not has_executable_memfd() and (directory := find_executable_dir()):
        environment["TMPDIR"] = os.fspath(directory)
    return environment


async def _start(argv: Sequence[str], fds: Sequence[int], log: IO[bytes]) -> ProcessGroup:
    return await ProcessGroup.start(argv, pass_fds=fds, log=log, environment=make_environment())


def _make_plain(spec: NodeSpec, links: PlainLinks) -> NodeSpec:
    return dataclasses.replace(
        spec,
        ramdisk=links.name(spec.ramdisk, "ramdisk"),
        swap=links.name(spec.swap, "swap"),
        root=links.name_disk(spec.root, "root") if spec.root else None,
        data=links.name_disk(spec.data, "data") if spec.data else None,
    )


def note_panic(node: VirtualNode, notification: Notification) -> None:
    """Record the message of a node's kernel that has panicked or hung."""
    if notification.is_fatal:
        node.panic = notification.text


class UmlRunner:
    """Runs the UML kernels of one cluster, which share the host's CPUs and one clock."""

    def __init__(self, cpus_each: int) -> None:
        self._cpus = Cpus(cpus_each)
        self._pauses = Pauses()

    @contextlib.asynccontextmanager
    async def run_node(
        self, spec: NodeSpec, attachments: Attachments
    ) -> AsyncIterator[VirtualNode]:
        """Run a node during the block."""
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as theirs:
            wires = await open_wires(attachments, stack, theirs)
            notify = NotifySocket(spec.directory / f"{spec.name}.notify")
            stack.callback(notify.close)
            spec = _make_plain(spec, stack.enter_context(PlainLinks(spec.directory / spec.name)))
            log = stack.enter_context(attachments.driver_log.open("ab"))
            shared = SharedFiles(self._cpus.turns, self._pauses.file)
            files = shared.turns, shared.pauses, attachments.held, *spec.list_descriptors()
            ends = wires.kernel_ends
            inherited = [
                *ends.console,
                *ends.list_sockets(),
                *(fd for fd in files if fd is not None),
            ]
            argv = node_argv(spec, ends, notify.path, shared)
            process = await _start(argv, inherited, log)
            theirs.close()  # only the kernel holds its ends from now on
            node = wires.connect(spec.node, process, partial(read_activity, process.group))
            notify.on_notification = partial(note_panic, node)
            try:
                with self._cpus.binding(
                    spec.node, process.group, *attachments.servers, count=spec.cpus
                ):
                    yield node
            finally:
                await process.kill()

    async def pause(self, kernels: Collection[int], *, guarded: bool) -> None:
        """Stop the clock and these kernels; raises TimedOut."""
        await self._pauses.begin(kernels, guarded=guarded)

    async def resume(self) -> None:
        """Resume the clock and the kernels."""
        self._pauses.end()

    def end_debugging(self, kernel: int) -> None:
        """Do nothing: the host continues a process whose tracer has exited."""

    def read_clock(self) -> float:
        """Return the monotonic time without the pauses, in seconds."""
        return self._pauses.read_clock()

    async def watch(self) -> None:
        """Rebind nodes from overloaded to idle CPUs, until cancelled."""
        await self._cpus.watch()

    async def rotate(self, nodes: Collection[int]) -> None:
        """Give booting nodes equal shares of too few CPUs, until cancelled."""
        await self._cpus.rotate(nodes)


async def _wait_on_one_cpu(process: ProcessGroup) -> None:
    """Wait for the kernel to exit. Like a node, it runs much faster when bound to one CPU."""
    cpus = Cpus()
    with cpus.binding(0, process.group):
        watching = asyncio.create_task(cpus.watch())
        try:
            await process.wait()
        finally:
            watching.cancel()
            await asyncio.wait([watching])


async def _start_replay(
    boot: Boot, replay: Replay, place: BootPlace, notify: Path, log: IO[bytes]
) -> ProcessGroup:
    """Start a kernel whose virtual time passes without slices."""
    with FixedDescriptors() as fixed:
        state = make_state_file(SliceState(replay.epoch_ns, NEVER, replay.seed))
        fixed.callback(os.close, state)
        own = dataclasses.replace(
            boot,
            ramdisk=fixed.name(boot.ramdisk),
            disks=[*map(fixed.name_disk, boot.disks)],
            outputs=[*map(fixed.number, boot.outputs)],
            extra=[*boot.extra, replay_argument(fixed.number(state))],
        )
        argv = boot_argv(own, fixed.name(place.directory), fixed.name(notify))
        return await _start(fixed.wrap(argv, place.held), fixed.ours, log)


async def run_once(boot: Boot, place: BootPlace, on_report: Callable[[str], None]) -> str:
    """Run a kernel until it exits; return the message of its panic, or an empty string."""
    directory, panics = place.directory, list[str]()

    def take(notification: Notification) -> None:
        (panics.append if notification.is_fatal else on_report)(notification.text)

    notify = NotifySocket(directory / "notify")
    notify.on_notification = take
    with contextlib.closing(notify), PlainLinks(directory / "file") as links:
        disks = [links.name_disk(disk, str(number)) for number, disk in enumerate(boot.disks)]
        plain = dataclasses.replace(boot, ramdisk=links.name(boot.ramdisk, "ramdisk"), disks=disks)
        with place.log.open("wb") as log:
            if boot.replay:
                process = await _start_replay(boot, boot.replay, place, notify.path, log)
            else:
                argv = boot_argv(plain, directory, notify.path)
                process = await _start(argv, [*place.held, *boot.outputs], log)
        try:
            await _wait_on_one_cpu(process)
        finally:
            await process.kill()
        # The last notifications may still be in the socket.
        await asyncio.sleep(0)
    return panics[0] if panics else ""
