# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs UML kernels in the virtual time of a simulation (uml-replay.patch)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import select
import signal
import subprocess
from collections.abc import AsyncIterator, Collection, Iterator
from functools import partial

from ssi.host.nodes.activity import Activity, Doing
from ssi.host.nodes.node import Attachments, KernelEnds, VirtualNode, open_wires
from ssi.host.nodes.specs import NodeSpec
from ssi.host.processes import end_group
from ssi.host.replay.settings import SECOND, read_spin_limit
from ssi.host.replay.simulation import Simulation
from ssi.host.replay.slices import SliceChannel
from ssi.host.uml.activity import read_activity
from ssi.host.uml.cmdline import SharedFiles, node_argv, replay_argument
from ssi.host.uml.descriptors import FixedDescriptors
from ssi.host.uml.notify import NotifySocket
from ssi.host.uml.runner import make_environment, note_panic

STALLED_SAMPLES = 10


class _SlicedKernel:
    """Implements `Kernel` for the supervisor, and `Guest` for the simulation."""

    def __init__(
        self,
        name: str,
        process: subprocess.Popen[bytes],
        channel: SliceChannel,
        simulation: Simulation,
    ) -> None:
        self._name = name
        self._process = process
        self._channel = channel
        self._simulation = simulation
        self.group = process.pid
        self.wake_ns = self._began_ns = simulation.now_ns
        self.on_exit = contextlib.ExitStack()
        self._exited = asyncio.Event()
        self._busy_ns = 0
        self._progress = 0, 0, 0.0
        """The kernel's clock and entries at a sample, and the CPU time when these were new."""
        self._idle_samples = 0

    async def wait(self) -> int:
        await self._exited.wait()
        return self._process.returncode

    async def kill(self) -> None:
        self._end()

    def _end(self) -> None:
        if not self._exited.is_set():
            end_group(self._process)
            self._simulation.remove(self)
            self.on_exit.close()
            self._exited.set()

    def read_activity(self) -> Activity:
        is_idle = self.wake_ns > self._simulation.now_ns
        return Activity(Doing.IDLE if is_idle else Doing.RUNNABLE, self._busy_ns / SECOND)

    def begin_slice(self, now_ns: int, until_ns: int) -> None:
        self._began_ns, self._idle_samples = now_ns, 0
        self._channel.grant(now_ns, until_ns)

    def wait_for_slice(self, timeout_s: float) -> int | None:
        try:
            if not self._channel.wait(timeout_s):
                return None
        except EOFError:
            if self._process.wait() == -signal.SIGKILL:
                self._simulation.fail(f"the host has killed the kernel of {self._name}")
            self._end()
        state = self._channel.state
        self.wake_ns = state.wake_ns
        self._busy_ns += state.now_ns - self._began_ns
        self._simulation.record(
            self._channel.read(),
            lambda: (
                f"{self._name} runs {state.name_process()}; {state.entries} system calls and "
                f"faults since its boot, hash {state.digest:016x}"
            ),
        )
        return state.now_ns

    def explain_delay(self) -> str:
        state, activity = self._channel.state, read_activity(self.group)
        if self._progress[:2] != (state.now_ns, state.entries):
            self._progress, self._idle_samples = (state.now_ns, state.entries, activity.cpu_s), 0
        self._idle_samples = self._idle_samples + 1 if activity.doing is Doing.IDLE else 0
        if activity.cpu_s - self._progress[2] >= (limit_s := read_spin_limit()):
            return (
                f"{state.name_process()} on {self._name} has computed for {limit_s:g} s without a "
                "system call. If it is waiting for another thread, it will spin for ever, because "
                "only system calls and page faults let time pass. If it needs more time, set "
                "SSI_SPIN_SECONDS."
            )
        if self._idle_samples >= STALLED_SAMPLES:
            return (
                f"the host has killed the process that ran {state.name_process()} on {self._name}"
            )
        return ""


def _fix_spec(spec: NodeSpec, fixed: FixedDescriptors) -> NodeSpec:
    (directory := spec.directory / spec.name).mkdir()
    return dataclasses.replace(
        spec,
        name="replay",
        directory=fixed.name(directory),
        ramdisk=fixed.name(spec.ramdisk),
        swap=fixed.name(spec.swap),
        root=fixed.name_disk(spec.root) if spec.root else None,
        data=fixed.name_disk(spec.data) if spec.data else None,
        volumes=[*map(fixed.name, spec.volumes)],
        lock_file=fixed.number_optional(spec.lock_file),
    )


def _fix_ends(ends: KernelEnds, fixed: FixedDescriptors) -> KernelEnds:
    console = fixed.number(ends.console[0]), fixed.number(ends.console[1])
    return KernelEnds(console, *map(fixed.number, ends.list_sockets()))


class ReplayRunner:
    """Implements `Runner`."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._inputs = select.epoll()
        self._kernels: dict[int, _SlicedKernel] = {}
        """By the descriptors of their own ends of their wires."""
        simulation.check_inputs = self._check_inputs

    def _check_inputs(self) -> None:
        for fd, _ in self._inputs.poll(0):
            self._kernels[fd].wake_ns = 0

    @contextlib.contextmanager
    def _watching(self, kernel: _SlicedKernel, ends: KernelEnds) -> Iterator[None]:
        """Wake a kernel whenever it gets data or buffer space, as SIGIO would."""
        fds = *ends.console, *ends.list_sockets()
        for fd in fds:
            self._kernels[fd] = kernel
            self._inputs.register(fd, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
        yield
        for fd in fds:
            self._inputs.unregister(fd)
            del self._kernels[fd]

    @contextlib.asynccontextmanager
    async def run_node(
        self, spec: NodeSpec, attachments: Attachments
    ) -> AsyncIterator[VirtualNode]:
        """Run a node during the block."""
        simulation = self._simulation
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as theirs:
            wires = await open_wires(attachments, stack, theirs)
            notify = NotifySocket(spec.directory / f"{spec.name}.notify")
            stack.callback(notify.close)
            with FixedDescriptors() as fixed, attachments.driver_log.open("ab") as log:
                seed = simulation.replay.derive(f"node{spec.node} at {simulation.seconds}")
                channel = stack.enter_context(contextlib.closing(SliceChannel(seed, fixed)))
                ends, own = _fix_ends(wires.kernel_ends, fixed), _fix_spec(spec, fixed)
                argv = node_argv(own, ends, fixed.name(notify.path), SharedFiles())
                argv.append(replay_argument(*map(fixed.number, channel.descriptors)))
                process = subprocess.Popen(  # noqa: ASYNC220 - virtual time must stand still
                    fixed.wrap(argv, [attachments.held]),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    pass_fds=fixed.ours,
                    start_new_session=True,
                    env=make_environment(),
                )
            kernel = _SlicedKernel(attachments.name, process, channel, simulation)
            kernel.on_exit.enter_context(theirs.pop_all())
            kernel.on_exit.enter_context(self._watching(kernel, wires.kernel_ends))
            simulation.guests.append(kernel)
            node = wires.connect(spec.node, kernel, kernel.read_activity)
            notify.on_notification = partial(note_panic, node)
            try:
                yield node
            finally:
                await kernel.kill()

    async def pause(self, kernels: Collection[int], *, guarded: bool) -> None:  # noqa: ARG002
        """Keep time from passing for visitors."""
        self._simulation.is_paused = True

    async def resume(self) -> None:
        """Undo `pause`."""
        self._simulation.is_paused = False

    def end_debugging(self, kernel: int) -> None:
        """Do nothing: the host continues a process whose tracer has exited."""

    def read_clock(self) -> float:
        """Return the virtual time."""
        return self._simulation.seconds

    async def watch(self) -> None:
        """Do nothing: the kernels take turns on the supervisor's CPU."""

    async def rotate(self, nodes: Collection[int]) -> None:
        """Do nothing, like `watch`."""
