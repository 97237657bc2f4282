# SPDX-License-Identifier: GPL-2.0-or-later
"""The command line of a virtual node: a pure function of its spec."""

from __future__ import annotations

import os
from pathlib import Path

from ssi.common.addresses import wire_argument
from ssi.common.wire import Value

DELAY_LOOP = "lpj=30000000"
"""Spares the kernel 0.1 s of calibration: no driver of UML needs exact busy waits."""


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
    """Whether the node's users are kept out of its kernel's memory."""
    cpus: int = 1
    turns: int | None = None
    """The descriptor of Cpus.turns."""
    pauses: int | None = None
    """The descriptor of Pauses.file."""
    data: Path | None = None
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
    return [
        os.fspath(spec.kernel),
        f"mem={spec.memory_mib}M",
        *[f"ncpus={spec.cpus}"] * (spec.cpus > 1),
        *[f"turns={spec.turns}"] * (spec.turns is not None),
        *[f"pauses={spec.pauses}"] * (spec.pauses is not None),
        # Unique for each run: with a stale name UML silently takes a random one.
        f"umid={spec.umid}",
        f"uml_dir={spec.uml_dir}",
        f"initrd={spec.ramdisk}",
        # c: several nodes write to the disk; DLM coordinates their writes.
        *([f"ubd0c={spec.root}"] if spec.root else []),
        f"ubd1={spec.swap}",
        *([f"ubd2={spec.data}", "ssi.data=/dev/ubdc"] if spec.data else []),
        wire_argument(spec.node, wires.network),
        "con=null",
        "con0=" + ",".join(f"fd:{end}" for end in wires.console),
        "ssl=null",
        f"ssl0=fd:{wires.line}",
        f"ssl1=fd:{wires.fence}",
        f"ssl2=fd:{wires.streams}",
        f"mconsole=notify:{wires.notify}",
        # With seccomp a system call takes a fraction of the time that it takes with ptrace, but a
        # process can reach all of its kernel's memory (arch/um/os-Linux/start_up.c).
        "seccomp=off" if spec.guarded else "seccomp=on",
        # A node that panics or reboots must end: the other nodes wait for its death.
        "panic=-1",
        "noreboot",
        "quiet",
        DELAY_LOOP,
        f"ssi.node={spec.node}",
        *spec.extra,
    ]
