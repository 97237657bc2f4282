# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the command line of a UML kernel from its settings. This module does no I/O."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.common.addresses import MTU, node_mac
from ssi.common.wire import Value
from ssi.host.nodes.node import KernelEnds
from ssi.host.nodes.specs import Boot, NodeSpec

VIRTIO_ID_FS = 26
DISK_BASE = "disk_base"
"""The parameter for the descriptor of the root disk's base (uml-disk-base.patch)."""
REPLAY = "replay="
"""The parameter for virtual time (uml-replay.patch)."""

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


def wire_argument(node: int, fd: int, mtu: int = MTU) -> str:
    """Return the parameter for a UML kernel's command line that makes `fd` its interface vec0.

    depth=64 is the most that the driver accepts without a warning. gro=0 is set because GRO only
    enlarges receive buffers to 64 KiB, for frames that cannot arrive here. vec=0 is not set
    because, without its queue, the driver drops frames that the socket does not accept immediately.
    """
    return f"vec0:transport=fd,fd={fd},depth=64,gro=0,mtu={mtu},mac={node_mac(node)}"


def replay_argument(*descriptors: int) -> str:
    """Return the parameter for virtual time, given the state's file and perhaps the socket."""
    return REPLAY + ",".join(map(str, descriptors))


def _list_volumes(sockets: Sequence[Path]) -> list[str]:
    return [f"virtio_uml.device={path}:{VIRTIO_ID_FS}" for path in sockets]


class SharedFiles(Value):
    """The descriptors of the files that all kernels of a cluster share on one host."""

    turns: int | None = None
    pauses: int | None = None


def _list_disks(spec: NodeSpec) -> Iterator[str]:
    if spec.root:
        # The flag c: several nodes write to the disk; DLM coordinates their writes.
        yield f"ubd0{'rc' if spec.root.is_read_only else 'c'}={spec.root.path}"
        if spec.root_parameter == "half":  # the other settings name this device by default
            yield "ssi.half=/dev/ubda"
        if spec.root.base is not None:
            yield f"{DISK_BASE}={spec.root.base}"
    yield f"ubd1={spec.swap}"
    if spec.data:
        yield f"ubd2={spec.data.path}"
        yield "ssi.data=/dev/ubdc"
        if spec.data.undo_log is not None:
            yield f"undo_log=2,{spec.data.undo_log}"
    if not spec.is_durable:
        yield "disk_flush=0"


def node_argv(spec: NodeSpec, ends: KernelEnds, notify: Path, shared: SharedFiles) -> list[str]:
    """Return the command that starts a node. The paths in `spec` must be plain."""
    boot = [f"initrd={spec.ramdisk}", *_list_disks(spec), *_list_volumes(spec.volumes)]
    boot.append(wire_argument(spec.node, ends.network, spec.mtu))
    if spec.lock_file is not None:
        boot.append(f"lock_file={spec.lock_file}")
    kernel = KernelSpec(
        kernel=spec.kernel,
        memory_mib=spec.memory_mib,
        umid=spec.name,
        uml_dir=spec.directory,
        boot=boot,
        console=",".join(f"fd:{end}" for end in ends.console),
        serial_lines=[f"fd:{end}" for end in (ends.line, ends.fence, ends.streams)],
        notify=notify,
        guarded=spec.guarded,
        cpus=spec.cpus,
        turns=shared.turns,
        pauses=shared.pauses,
        extra=[DELAY_LOOP, f"ssi.node={spec.node}", *spec.extra],
    )
    return kernel_argv(kernel)


def boot_argv(boot: Boot, directory: Path, notify: Path) -> list[str]:
    """Return the command that starts a kernel for one job. The paths in `boot` must be plain."""
    words = [f"initrd={boot.ramdisk}", f"rdinit={boot.init}", *_list_volumes(boot.volumes)]
    for number, disk in enumerate(boot.disks):
        overlay = f"{directory}/writes," if boot.is_dry and not number else ""
        words.append(f"ubd{number}{'r' if disk.is_read_only else ''}={overlay}{disk.path}")
    words += ["SSI_DISK=/dev/ubd", "SSI_REPORTS=/proc/mconsole"]
    if boot.outputs:
        words += ["SSI_OUTPUT=/dev/ttyS0", "SSI_ERRORS=/dev/ttyS1"]
    kernel = KernelSpec(
        kernel=boot.kernel,
        memory_mib=boot.memory_mib,
        umid="alone",
        uml_dir=directory,
        boot=words,
        serial_lines=[f"null,fd:{fd}" for fd in boot.outputs],
        notify=notify,
        guarded=boot.guarded,
        extra=[DELAY_LOOP, *boot.extra],
    )
    return kernel_argv(kernel)
