# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the command line of a UML kernel from its settings. This module does no I/O."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from ssi.common.addresses import MTU, wire_argument
from ssi.common.wire import Value

DELAY_LOOP = "lpj=30000000"
"""Saves the kernel 0.1 s of calibration; no UML driver needs exact busy waits."""


class KernelSpec(Value):
    """The settings of any UML kernel: a node's, or one that works alone on a disk."""

    kernel: Path
    memory_mib: int
    umid: str
    """Unique in `uml_dir` for each run: with a stale name UML silently chooses a random one."""
    uml_dir: Path
    boot: Sequence[str]
    """The arguments that specify the ramdisk, its init and the devices."""
    console: str = "null,fd:1"
    """A channel in UML's syntax, as each of the serial lines is."""
    serial_lines: Sequence[str] = ()
    notify: Path | None = None
    guarded: bool = False
    cpus: int = 1
    turns: int | None = None
    pauses: int | None = None
    extra: Sequence[str] = ()


def kernel_argv(spec: KernelSpec) -> list[str]:
    """Return the command that starts the kernel."""
    argv = [os.fspath(spec.kernel), f"mem={spec.memory_mib}M"]
    if spec.cpus > 1:
        argv.append(f"ncpus={spec.cpus}")
    if spec.turns is not None:
        argv.append(f"turns={spec.turns}")
    if spec.pauses is not None:
        argv.append(f"pauses={spec.pauses}")
    argv += [f"umid={spec.umid}", f"uml_dir={spec.uml_dir}", *spec.boot]
    argv += ["con=null", f"con0={spec.console}", "ssl=null"]
    argv += [f"ssl{number}={channel}" for number, channel in enumerate(spec.serial_lines)]
    if spec.notify:
        argv.append(f"mconsole=notify:{spec.notify}")
    # With seccomp a system call takes a fraction of the time that it takes with ptrace, but a
    # process can reach all of its kernel's memory (arch/um/os-Linux/start_up.c). With "auto"
    # the kernel uses ptrace on a host that forbids seccomp.
    argv.append("seccomp=off" if spec.guarded else "seccomp=auto")
    # A kernel that panics or reboots must exit: the host and the other nodes wait for its death.
    argv += ["panic=-1", "noreboot"]
    return [*argv, "quiet", *spec.extra]


class NodeSpec(Value):
    """The files and settings of a virtual node."""

    node: int
    kernel: Path
    ramdisk: Path
    root: Path | None
    swap: Path
    memory_mib: int
    umid: str
    uml_dir: Path
    guarded: bool = False
    """Whether the node runs in ptrace mode, which keeps its users out of the kernel's memory."""
    cpus: int = 1
    turns: int | None = None
    """The descriptor of Cpus.turns."""
    pauses: int | None = None
    """The descriptor of Pauses.file."""
    data: Path | None = None
    undo_log: int | None = None
    """The descriptor of the data disk's undo log."""
    is_root_read_only: bool = False
    mtu: int = MTU
    lock_file: int | None = None
    """The descriptor of the file through which standalone nodes lock the files of volumes."""
    extra: tuple[str, ...] = ()


class NodeWires(Value):
    """Descriptors that the UML process inherits."""

    console: tuple[int, ...]
    """The console's input and output."""
    line: int
    fence: int
    """The line on which the node requests the fencing of another node."""
    streams: int
    """The line that carries the streams of commands."""
    network: int
    notify: Path


def uml_argv(spec: NodeSpec, wires: NodeWires) -> list[str]:
    """Return the command that starts the node."""
    boot = [f"initrd={spec.ramdisk}"]
    if spec.root:
        # The flag c: several nodes write to the disk; DLM coordinates their writes.
        boot.append(f"ubd0{'rc' if spec.is_root_read_only else 'c'}={spec.root}")
    boot.append(f"ubd1={spec.swap}")
    if spec.data:
        boot += [f"ubd2={spec.data}", "ssi.data=/dev/ubdc"]
    if spec.undo_log is not None:
        boot.append(f"undo_log=2,{spec.undo_log}")
    boot.append(wire_argument(spec.node, wires.network, spec.mtu))
    if spec.lock_file is not None:
        boot.append(f"lock_file={spec.lock_file}")
    kernel = KernelSpec(
        kernel=spec.kernel,
        memory_mib=spec.memory_mib,
        umid=spec.umid,
        uml_dir=spec.uml_dir,
        boot=boot,
        console=",".join(f"fd:{end}" for end in wires.console),
        serial_lines=[f"fd:{end}" for end in (wires.line, wires.fence, wires.streams)],
        notify=wires.notify,
        guarded=spec.guarded,
        cpus=spec.cpus,
        turns=spec.turns,
        pauses=spec.pauses,
        extra=[DELAY_LOOP, f"ssi.node={spec.node}", *spec.extra],
    )
    return kernel_argv(kernel)
