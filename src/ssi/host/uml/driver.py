# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver for User-Mode Linux, whose kernels are ordinary programs of the host."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.host.nodes.backtrace import Frame
from ssi.host.nodes.choice import AUTO, UML
from ssi.host.nodes.driver import Debuggee, Features, KernelBuild, Runner
from ssi.host.processes import read_proc
from ssi.host.replay.settings import ReplayError
from ssi.host.replay.simulation import Simulation
from ssi.host.uml import probes, runner
from ssi.host.uml.cmdline import DISK_BASE, REPLAY
from ssi.host.uml.replay import ReplayRunner

STUB = "uml-userspace"
"""Name of the processes that run a node's programs for its kernel; they have no command line."""

_FRAME = re.compile(r"\[<([0-9a-f]+)>\] ([\w.]+\+0x[0-9a-f]+)/")
"""Matches a stack frame, except one with a question mark, which is only a stale address."""


class UmlDriver:
    """Implements `Driver`."""

    name = UML
    accelerator = AUTO
    build = KernelBuild("kernel", "kernel/linux", "um", "linux", "linux", None, objects=1200)
    disk_marker = "ubd0c="
    features = Features(guards_several_cpus=False, has_exact_date=True, slowness=1, host_mib=0)

    examine_host = staticmethod(probes.examine_kernel)
    examine_extras = staticmethod(probes.examine_extras)
    run_once = staticmethod(runner.run_once)

    def is_kernel(self, path: Path) -> bool:
        with path.open("rb") as file:
            return file.read(4) == b"\x7fELF"

    def check_kernel(self, path: Path) -> None:
        if not os.access(path, os.X_OK):
            raise SsiError(f"kernel {path} is not executable", hint="run `chmod +x` on the file")

    def read_version(self, kernel: Path) -> str:
        done = subprocess.run([kernel, "--version"], capture_output=True, text=True, check=False)
        if done.returncode:
            raise OSError(done.stderr.strip() or f"status {done.returncode}")
        return done.stdout.strip()

    def can_use_base(self, kernel: Path) -> bool:
        # A user may supply an older kernel.
        return DISK_BASE.encode() + b"\0" in kernel.read_bytes()

    def open_runner(self, cpus: int, find_program: Callable[[str], Path]) -> Runner:  # noqa: ARG002
        return runner.UmlRunner(cpus)

    def check_replay(self, kernel: Path | None) -> None:
        if kernel and kernel.is_file() and REPLAY.encode() + b"\0" not in kernel.read_bytes():
            hint = "leave out --kernel and KERNEL"
            raise ReplayError(f"the kernel {kernel} is too old for a replay", hint=hint)
        probes.check_replay()

    def open_replay_runner(self, simulation: Simulation) -> Runner:
        return ReplayRunner(simulation)

    def is_stray(self, group: int, members: Collection[int], directory: Path) -> bool:
        if any(f"uml_dir={directory}/" in read_proc(pid, "cmdline") for pid in members):
            return True
        # The kernel's own processes may be dead while its stub processes remain.
        are_stubs = all(read_proc(pid, "comm").strip() == STUB for pid in members)
        return are_stubs and group not in members

    def find_debuggee(self, group: int) -> Debuggee:
        commands = [
            # Signals are the kernel's interrupts and page faults.
            'python gdb.execute("handle all nostop noprint pass", to_string=True)',
            # A panic ends here, with the stack of the fault.
            'python gdb.Breakpoint("os_dump_core", internal=True)',
            f"attach {group}",
        ]
        return Debuggee(Path(f"/proc/{group}/exe").readlink(), is_program=True, commands=commands)

    def find_frames(self, console: str) -> list[Frame]:
        message, _, trace = console.rpartition("Kernel panic")[2].partition("Call Trace:")
        faults = [Frame(address, "") for address in re.findall(", ip 0x([0-9a-f]+)", message)]
        calls = _FRAME.findall(trace.partition("Call Trace:")[0])
        # A return address may belong to the line after the call.
        return [*faults, *(Frame(f"{int(address, 16) - 1:x}", name) for address, name in calls)]
