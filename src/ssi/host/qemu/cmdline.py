# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the command lines of QEMU and of its kernel. This module does no I/O.

QEMU gets each file as a descriptor, so no path needs quoting, and a file that a build replaces
stays the same for a running node.
"""

from __future__ import annotations

import string
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.common.addresses import node_mac
from ssi.common.wire import Value
from ssi.host.nodes.node import KernelEnds
from ssi.host.nodes.specs import Boot, NodeSpec

PROGRAM = "qemu-system-x86_64"

KERNEL_MIB = 32
"""A virtual machine's memory also holds its kernel, which UML keeps outside of a node's memory."""

SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"

BOARD = "q35,sata=off,smbus=off"
"""The board `pc` computes its interrupt routes in ACPI code, which is slow when emulated."""

WITH_KVM = "-accel", "kvm", "-cpu", "host"
EMULATED = "-accel", "tcg,thread=multi,tb-size=128", "-cpu", "Nehalem"
"""Programs would use the vector instructions of a newer CPU, which QEMU emulates slowly."""

PORTS = "/dev/vport0p1", "/dev/vport0p2"
"""The ports of the first virtio device."""


class Drive(Value):
    """A disk of the virtual machine."""

    role: str
    """The name of the disk, and for a node the setting of ssid that gets its device."""
    fd: int
    is_served: bool = False
    """Whether `fd` is a connection to a disk server. If not, it is the disk's file."""
    is_read_only: bool = False
    syncs: bool = True
    """Whether a flush of a disk's file reaches the host's disk."""
    is_dry: bool = False


class Machine(Value):
    """What QEMU gets for any kernel."""

    uses_kvm: bool
    kernel: int
    ramdisk: int
    drives: Sequence[Drive]


def _name_file(fd: int) -> str:
    return f"/proc/self/fd/{fd}"


def _list_drives(drives: Sequence[Drive]) -> Iterator[str]:
    for drive in drives:
        if drive.is_served:
            yield "-blockdev"
            server = f"server.type=fd,server.str={drive.fd}"
            yield f"node-name={drive.role},driver=nbd,discard=unmap,{server}"
        else:
            yield "-drive"
            yield ",".join(
                [
                    f"id={drive.role},if=none,format=raw,file.filename={_name_file(drive.fd)}",
                    "file.locking=off",  # the supervisor locks the cluster's disks
                    "cache=writeback" if drive.syncs else "cache=unsafe",
                    *(["readonly=on"] if drive.is_read_only else []),
                    *(["snapshot=on"] if drive.is_dry else []),
                ]
            )
        yield from ("-device", f"virtio-blk-pci,drive={drive.role},werror=report")


def _list_volumes(sockets: Sequence[Path], memory_mib: int) -> Iterator[str]:
    if sockets:  # virtiofsd reads and writes the machine's memory
        yield from ("-object", f"memory-backend-memfd,id=memory,size={memory_mib}M,share=on")
        yield from ("-machine", "memory-backend=memory")
    for number, path in enumerate(sockets):
        yield from ("-chardev", f"socket,id=volume{number},path={path}")
        yield from ("-device", f"vhost-user-fs-pci,chardev=volume{number},tag=host{number}")


def _list_ports(backends: Sequence[str]) -> Iterator[str]:
    yield from ("-device", f"virtio-serial-pci,max_ports={len(PORTS) + 1}")
    for number, backend in enumerate(backends, 1):
        yield from ("-chardev", f"{backend},id=port{number}")
        yield from ("-device", f"virtserialport,nr={number},chardev=port{number}")


def _machine_argv(
    machine: Machine,
    job: NodeSpec | Boot,
    *,
    second_line: int,
    ports: Sequence[str],
    parameters: Sequence[str],
) -> list[str]:
    """Return the options for any kernel. The console is QEMU's standard input and output."""
    memory_mib = job.memory_mib + KERNEL_MIB
    # A kernel that panics or reboots must exit: the host and the other nodes wait for its death.
    # The check of the timer fails on a busy host.
    common = "console=ttyS0", "quiet", "panic=-1", "no_timer_check"
    # Time slices of under a millisecond waste much of an emulated CPU (sched-no-hrtick.patch).
    scheduling = () if machine.uses_kvm else ("nohrtick",)
    return [
        PROGRAM,
        *("-nodefaults", "-no-user-config", "-no-reboot", "-display", "none", "-sandbox", SANDBOX),
        *("-machine", BOARD, *(WITH_KVM if machine.uses_kvm else EMULATED), "-m", f"{memory_mib}M"),
        *("-kernel", _name_file(machine.kernel), "-initrd", _name_file(machine.ramdisk)),
        *("-append", " ".join([*common, *scheduling, *parameters, *job.extra])),
        *("-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console"),
        *("-chardev", f"socket,id=second,fd={second_line}", "-serial", "chardev:second"),
        *_list_ports(ports),
        *_list_drives(machine.drives),
        *_list_volumes(job.volumes, memory_mib),
        *("-device", "virtio-rng-pci"),
    ]


def name_debug_socket(spec: NodeSpec) -> Path:
    """Return the socket of a node's gdb server."""
    return spec.directory / f"{spec.name}.gdb"


def _list_settings(spec: NodeSpec, machine: Machine) -> Iterator[str]:
    yield f"ssi.node={spec.node}"
    yield f"ssi.hypervisor={'kvm' if machine.uses_kvm else 'qemu'}"
    yield from ("ssi.console=ttyS0", f"ssi.line={PORTS[0]}", f"ssi.streams={PORTS[1]}")
    names = {"root": f"ssi.{spec.root_parameter}", "locks": "lock_disk"}
    for letter, drive in zip(string.ascii_lowercase, machine.drives, strict=False):
        yield f"{names.get(drive.role, f'ssi.{drive.role}')}=/dev/vd{letter}"


def node_argv(spec: NodeSpec, machine: Machine, ends: KernelEnds, monitor: int) -> list[str]:
    """Return the command that starts a node. `monitor` is the connection for QMP."""
    ports = [f"socket,fd={end}" for end in (ends.line, ends.streams)]
    settings = [*_list_settings(spec, machine)]
    card = f"virtio-net-pci,netdev=wire,mac={node_mac(spec.node)},host_mtu={spec.mtu},romfile="
    return [
        *_machine_argv(machine, spec, second_line=ends.fence, ports=ports, parameters=settings),
        *("-smp", str(spec.cpus)),
        *("-netdev", f"dgram,id=wire,local.type=fd,local.str={ends.network}", "-device", card),
        *("-chardev", f"socket,id=monitor,fd={monitor}", "-mon", "monitor,mode=control"),
        *("-gdb", f"unix:{name_debug_socket(spec)},server=on,wait=off"),
    ]


def boot_argv(boot: Boot, machine: Machine, reports: int) -> list[str]:
    """Return the command that starts a kernel for one job. `reports` is a connected socket."""
    ports = [f"file,path={_name_file(fd)}" for fd in boot.outputs]
    parameters = [f"rdinit={boot.init}", "SSI_DISK=/dev/vd", "SSI_REPORTS=/dev/ttyS1"]
    if boot.outputs:
        parameters += [f"SSI_OUTPUT={PORTS[0]}", f"SSI_ERRORS={PORTS[1]}"]
    return _machine_argv(machine, boot, second_line=reports, ports=ports, parameters=parameters)
