# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver for QEMU, whose nodes have native system calls and parallel threads under KVM."""

from __future__ import annotations

import struct
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NoReturn

from ssi.host.checks import Check
from ssi.host.nodes.choice import AUTO, KVM, QEMU, TCG
from ssi.host.nodes.driver import Debuggee, Features, KernelBuild, Runner
from ssi.host.nodes.specs import Boot, BootPlace
from ssi.host.packages import Need
from ssi.host.processes import read_proc
from ssi.host.qemu import panics, probes, runner
from ssi.host.replay.settings import ReplayError
from ssi.host.replay.simulation import Simulation

EMULATION_SLOWNESS = 5

_HEADER = struct.Struct("<514x4s8xH")
"""The start of a bzImage: its magic, and the offset of its version from byte 512."""

NO_REPLAY = "a replay cannot use QEMU, whose nodes run in real time"


class QemuDriver:
    """Implements `Driver`."""

    name = QEMU
    build = KernelBuild(
        "kernel for QEMU",
        "kernel/qemu/bzImage",
        arch="x86_64",
        target="bzImage",
        unstripped="vmlinux",
        image="arch/x86/boot/bzImage",
        objects=1750,
        packages=("libelf-dev",),
    )
    disk_marker = "node-name=root,"

    find_frames = staticmethod(panics.find_frames)

    def __init__(self, accelerator: str = AUTO) -> None:
        self._accelerator = accelerator

    @property
    def _uses_kvm(self) -> bool:
        return self._accelerator == KVM or (self._accelerator == AUTO and not probes.try_kvm())

    @property
    def accelerator(self) -> str:
        return KVM if self._uses_kvm else TCG

    @property
    def features(self) -> Features:
        # Without KVM the date comes from the real-time clock, which counts whole seconds, and QEMU
        # needs memory for the translated code.
        return Features(
            guards_several_cpus=True,
            has_exact_date=self._uses_kvm,
            slowness=1 if self._uses_kvm else EMULATION_SLOWNESS,
            host_mib=80 if self._uses_kvm else 210,
        )

    def examine_host(self, *, guarded: bool = False, cpus: int = 1) -> Iterator[Check]:  # noqa: ARG002
        yield probes.check_qemu(Need.RUN, required=True)
        if self._accelerator != TCG:
            yield probes.check_kvm(Need.RUN, required=self._accelerator == KVM)

    def examine_extras(self) -> Iterator[Check]:
        yield probes.check_qemu(Need.EXTRA, required=False)
        yield probes.check_kvm(Need.EXTRA, required=False)

    def is_kernel(self, path: Path) -> bool:
        with path.open("rb") as file:
            header = file.read(_HEADER.size)
        return len(header) == _HEADER.size and _HEADER.unpack(header)[0] == b"HdrS"

    def check_kernel(self, path: Path) -> None:
        """Accept any readable file."""

    def read_version(self, kernel: Path) -> str:
        with kernel.open("rb") as file:
            file.seek(512 + _HEADER.unpack(file.read(_HEADER.size))[1])
            return file.read(256).decode(errors="replace").partition(" ")[0]

    def can_use_base(self, kernel: Path) -> bool:  # noqa: ARG002
        return True

    def check_replay(self, kernel: Path | None) -> NoReturn:  # noqa: ARG002
        raise ReplayError(NO_REPLAY, hint='use the driver "uml"')

    def open_replay_runner(self, simulation: Simulation) -> NoReturn:  # noqa: ARG002
        raise ReplayError(NO_REPLAY)

    def open_runner(self, cpus: int, find_program: Callable[[str], Path]) -> Runner:  # noqa: ARG002
        return runner.QemuRunner(find_program, uses_kvm=self._uses_kvm)

    async def run_once(self, boot: Boot, place: BootPlace, on_report: Callable[[str], None]) -> str:
        return await runner.run_once(boot, place, on_report, uses_kvm=self._uses_kvm)

    def is_stray(self, group: int, members: Collection[int], directory: Path) -> bool:  # noqa: ARG002
        # A disk server has the command line of its QEMU.
        return any(f"-gdb\0unix:{directory}/" in read_proc(pid, "cmdline") for pid in members)

    def find_debuggee(self, group: int) -> Debuggee:
        words = read_proc(group, "cmdline").split("\0")
        fd = Path(words[words.index("-kernel") + 1]).name
        socket = words[words.index("-gdb") + 1].removeprefix("unix:").partition(",")[0]
        commands = [f"target remote {socket}", 'python gdb.Breakpoint("panic", internal=True)']
        return Debuggee(
            Path(f"/proc/{group}/fd/{fd}").readlink(), is_program=False, commands=commands
        )
