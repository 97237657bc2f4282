# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs QEMU: for the nodes of a cluster, or for one kernel that does one job."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Callable, Collection
from functools import partial
from pathlib import Path

from ssi.common.errors import TimedOut
from ssi.common.line import Line
from ssi.host.nodes.activity import Activity, Doing
from ssi.host.nodes.node import Attachments, VirtualNode, open_line, open_wires
from ssi.host.nodes.specs import Boot, BootPlace, NodeSpec
from ssi.host.processes import ENVIRONMENT, ProcessGroup
from ssi.host.qemu.activity import read_activity
from ssi.host.qemu.cmdline import Machine, boot_argv, name_debug_socket, node_argv
from ssi.host.qemu.disks import Files
from ssi.host.qemu.monitor import Monitor
from ssi.host.qemu.panics import find_panic

STOP_S = 10.0


def _make_environment(directory: Path) -> dict[str, str]:
    # The user's PATH may have a newer QEMU. The overlay of a dry run is a temporary file.
    path = os.pathsep.join(filter(None, (os.environ.get("PATH"), ENVIRONMENT["PATH"])))
    return {**ENVIRONMENT, "PATH": path, "TMPDIR": os.fspath(directory)}


def _sample(group: int, monitor: Monitor) -> Activity:
    activity = read_activity(group)
    return Activity(Doing.HELD, activity.cpu_s) if monitor.is_busy else activity


class _Qemu:
    """The processes of a node. QEMU does not report a panic, so the console has to tell."""

    node: VirtualNode

    def __init__(self, processes: ProcessGroup) -> None:
        self._processes = processes
        self.group = processes.group

    async def wait(self) -> int:
        """Wait until QEMU and its disk servers have exited; return QEMU's status."""
        status = await self._processes.wait()
        if not status:
            self.node.panic = find_panic(self.node.console.past.decode(errors="replace"))
        return status

    async def kill(self) -> None:
        """Kill QEMU and its disk servers; return when they have exited."""
        await self._processes.kill()


class QemuRunner:
    """Runs the virtual machines of one cluster. The host's scheduler shares the CPUs among them."""

    def __init__(self, find_program: Callable[[str], Path], *, uses_kvm: bool) -> None:
        self._find_program = find_program
        self._uses_kvm = uses_kvm
        self._monitors: dict[int, Monitor] = {}
        self._stopped: list[Monitor] = []
        self._paused_s = 0.0
        """The sum of all finished pauses."""
        self._frozen_s: float | None = None
        """The clock's reading during a pause."""

    @contextlib.asynccontextmanager
    async def run_node(
        self, spec: NodeSpec, attachments: Attachments
    ) -> AsyncIterator[VirtualNode]:
        """Run a node during the block."""
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as theirs:
            wires = await open_wires(attachments, stack, theirs)
            qmp, monitor_end = await open_line(stack, theirs)
            stack.callback(name_debug_socket(spec).unlink, missing_ok=True)
            files, ends = Files(theirs), wires.kernel_ends
            images = files.open(spec.kernel), files.open(spec.ramdisk)
            machine = Machine(self._uses_kvm, *images, files.open_drives(spec))
            argv = node_argv(spec, machine, ends, monitor_end)
            processes = await ProcessGroup.start(
                await asyncio.to_thread(files.wrap, argv, attachments.held, self._find_program),
                pass_fds=[*ends.list_sockets(), monitor_end, attachments.held, *files.inherited],
                log=stack.enter_context(attachments.driver_log.open("ab")),
                environment=_make_environment(spec.directory),
                terminal=ends.console,
            )
            theirs.close()  # only QEMU holds its ends from now on
            qemu = _Qemu(processes)
            monitor = self._monitors[qemu.group] = Monitor(qmp)
            stack.callback(monitor.close)
            qemu.node = wires.connect(spec.node, qemu, partial(_sample, qemu.group, monitor))
            try:
                yield qemu.node
            finally:
                del self._monitors[qemu.group]
                await qemu.kill()

    async def pause(self, kernels: Collection[int], *, guarded: bool) -> None:  # noqa: ARG002
        """Stop the clock and these machines, which finish their writes first; raises SsiError."""
        self._frozen_s = self.read_clock()
        self._stopped = [self._monitors[one] for one in kernels if one in self._monitors]
        try:
            async with asyncio.timeout(STOP_S):
                await asyncio.gather(*(monitor.execute("stop") for monitor in self._stopped))
        except TimeoutError:
            raise TimedOut(
                f"a node did not pause within {STOP_S:.0f} s; the host's disk may be busy"
            ) from None

    async def resume(self) -> None:
        """Resume the clock and the machines."""
        self._paused_s, self._frozen_s = time.monotonic() - self.read_clock(), None
        for monitor in self._stopped:
            monitor.post("cont")
        self._stopped = []

    def end_debugging(self, kernel: int) -> None:
        """Continue the machine, which stays stopped if gdb has not detached properly."""
        if monitor := self._monitors.get(kernel):
            if self._frozen_s is None:
                monitor.post("cont")
            else:
                self._stopped.append(monitor)

    def read_clock(self) -> float:
        """Return the monotonic time without the pauses, in seconds."""
        return time.monotonic() - self._paused_s if self._frozen_s is None else self._frozen_s

    async def watch(self) -> None:
        """Do nothing."""

    async def rotate(self, nodes: Collection[int]) -> None:
        """Do nothing."""


async def _pass_reports(line: Line, on_report: Callable[[str], None]) -> None:
    rest = b""
    while data := await line.read():
        *lines, rest = (rest + data).split(b"\n")
        for one in lines:
            on_report(one.decode(errors="replace").rstrip("\r"))


async def run_once(
    boot: Boot, place: BootPlace, on_report: Callable[[str], None], *, uses_kvm: bool
) -> str:
    """Run a kernel until it exits; return the message of its panic, or an empty string."""
    with contextlib.ExitStack() as stack, contextlib.ExitStack() as theirs:
        reports, reports_end = await open_line(stack, theirs)
        files = Files(theirs)
        drives = [
            files.open_drive(f"disk{number}", disk, dry=boot.is_dry and not number)
            for number, disk in enumerate(boot.disks)
        ]
        machine = Machine(uses_kvm, files.open(boot.kernel), files.open(boot.ramdisk), drives)
        with place.log.open("wb") as log:
            processes = await ProcessGroup.start(
                boot_argv(boot, machine, reports_end),
                pass_fds=[reports_end, *place.held, *boot.outputs, *files.inherited],
                log=log,
                environment=_make_environment(place.directory),
            )
        theirs.close()
        try:
            await _pass_reports(reports, on_report)
            await processes.wait()
        finally:
            await processes.kill()
    return find_panic(place.log.read_text(errors="replace"))
