# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that the host has a suitable QEMU, and whether this user may use KVM."""

from __future__ import annotations

import errno
import fcntl
import functools
import os
import re
import shutil
import subprocess
from pathlib import Path

from ssi.common.wire import Value
from ssi.host.checks import Check, failed, passed
from ssi.host.packages import Need
from ssi.host.probes import PROBE_S, try_seccomp
from ssi.host.processes import ENVIRONMENT
from ssi.host.qemu.cmdline import PROGRAM

KVM = Path("/dev/kvm")
KVM_CREATE_VM = 0xAE01
OLDEST = (7, 2)
"""The first version with `-netdev dgram`, which can use the switch's ports."""

INSTALL = "install the package qemu-system-x86 (Debian, Ubuntu) or qemu-system-x86-core (Fedora)"


class NoKvm(Value):
    """Why this user cannot use KVM, and how to change that."""

    reason: str
    remedy: str


@functools.cache
def try_kvm() -> NoKvm | None:
    """Create an empty virtual machine; return None if that works."""
    # Some cloud hosts have a /dev/kvm without these flags, which runs only specially built kernels.
    if not re.search(r"^flags\b.*\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text(), re.MULTILINE):
        remedy = "enable it in the firmware, or enable nested virtualisation for a virtual machine"
        return NoKvm("the CPU has no hardware virtualisation", remedy)
    try:
        with KVM.open("r+b", buffering=0) as device:
            os.close(fcntl.ioctl(device, KVM_CREATE_VM, 0))
    except OSError as error:
        remedies = {
            errno.ENOENT: f"load kvm_intel or kvm_amd; a container needs `--device {KVM}`",
            errno.EACCES: f"add this user to the group that owns {KVM}, and log in again",
        }
        other = "see the host's dmesg; another hypervisor may be using the CPU"
        return NoKvm(f"{KVM}: {error.strerror}", remedies.get(error.errno or 0, other))
    return None


def check_kvm(need: Need, *, required: bool) -> Check:
    """Check for KVM."""
    if not (obstacle := try_kvm()):
        return passed("KVM", need, "available; `ssi start --driver qemu` uses it")
    if required:
        return failed("KVM", need, f"KVM is not available ({obstacle.reason})", obstacle.remedy)
    problem = (
        f"KVM is not available ({obstacle.reason}), so QEMU emulates the CPUs, which is many times "
        "slower"
    )
    return failed("KVM", need, problem, obstacle.remedy, required=False)


def _read_version(program: str) -> tuple[int, ...]:
    try:
        done = subprocess.run(
            [program, "--version"], capture_output=True, text=True, timeout=PROBE_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ()
    found = re.search(r"version (\d+)\.(\d+)", done.stdout)
    return tuple(map(int, found.groups())) if found else ()


def find_qemu() -> str | None:
    """Return the path of QEMU, if it is installed."""
    return shutil.which(PROGRAM) or shutil.which(PROGRAM, path=ENVIRONMENT["PATH"])


def check_qemu(need: Need, *, required: bool) -> Check:
    """Check that QEMU is installed, is new enough, and can enter its sandbox."""
    if not (program := find_qemu()):
        problem = f"{PROGRAM} is not installed, and `--driver qemu` needs it"
        return failed("QEMU", need, problem, INSTALL, required=required)
    version, oldest = _read_version(program), ".".join(map(str, OLDEST))
    if version < OLDEST:
        problem = f"{program} does not run, or is older than version {oldest}"
        return failed("QEMU", need, problem, "upgrade QEMU", required=required)
    if failure := try_seccomp():
        problem = f"QEMU's sandbox needs seccomp, which this host forbids ({failure})"
        remedy = "allow seccomp in the container's profile or the unit's SystemCallFilter="
        return failed("QEMU", need, problem, remedy, required=required)
    return passed("QEMU", need, f"{program}, version {'.'.join(map(str, version))}")
