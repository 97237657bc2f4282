# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that the host's kernel lets User-Mode Linux run."""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator

from ssi.host.checks import Check, failed, passed
from ssi.host.packages import Need
from ssi.host.probes import find_executable_dir, try_ptrace, try_replay, try_seccomp
from ssi.host.replay.settings import ReplayError
from ssi.host.syscalls import MFD_EXEC, memfd_create

ALLOW = "allow {} in the container's seccomp profile or the unit's SystemCallFilter="


def has_executable_memfd() -> bool:
    """Return whether UML can run its stub from a memfd. That needs Linux 6.3."""
    try:
        os.close(memfd_create("probe", MFD_EXEC))
    except OSError:
        return False
    return True


def _check_memory_files() -> Check:
    try:
        with os.fdopen(memfd_create("probe"), "r+b") as file:
            file.truncate(mmap.PAGESIZE)
            protection = mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC
            mmap.mmap(file.fileno(), mmap.PAGESIZE, prot=protection).close()
    except OSError as error:
        problem = f"a node's memory is a memfd, which cannot be made executable: {error.strerror}"
        remedy = (
            "allow executable memfds in the security policy, such as SELinux or "
            "MemoryDenyWriteExecute="
        )
        return failed("memory files", Need.RUN, problem, remedy)
    if not (has_executable_memfd() or find_executable_dir()):
        problem = "a node must run a temporary program, but neither a memfd nor /tmp is executable"
        return failed("memory files", Need.RUN, problem, "mount /tmp without noexec")
    return passed("memory files", Need.RUN, "the nodes may run code from files in memory")


def check_ptrace(*, required: bool) -> Check:
    """Check for ptrace, which only ptrace mode and hosts without seccomp need."""
    need = Need.RUN if required else Need.EXTRA
    if failure := try_ptrace():
        problem = f"this host forbids ptrace ({failure}), which `--guarded` needs"
        remedy = ALLOW.format("ptrace") + ", and set kernel.yama.ptrace_scope to 0 or 1"
        return failed("ptrace", need, problem, remedy, required=required)
    return passed("ptrace", need, "allowed")


def _check_seccomp(cpus: int) -> Check:
    if not (failure := try_seccomp()):
        return passed("seccomp", Need.RUN, "allowed")
    problem = f"UML's seccomp mode does not work on this host ({failure})"
    remedy = ALLOW.format("seccomp, close_range (Linux 5.9) and ptrace")
    if cpus > 1:
        problem += ", and a node with several CPUs needs it"
        return failed("seccomp", Need.RUN, problem, f"use `--cpus 1`, or {remedy}")
    if other := try_ptrace():
        problem += f", nor does its ptrace mode ({other}); a node needs one of the two"
        return failed("seccomp", Need.RUN, problem, remedy)
    problem += ", so nodes use ptrace, which is slower"
    return failed("seccomp", Need.RUN, problem, remedy, required=False)


def examine_kernel(*, guarded: bool = False, cpus: int = 1) -> Iterator[Check]:
    """Check that the host's kernel lets UML run with these settings."""
    yield _check_memory_files()
    yield check_ptrace(required=True) if guarded else _check_seccomp(cpus)


def _examine_replay() -> Check:
    if not (failure := try_replay()):
        return passed("exact replay", Need.EXTRA, "the host can trap CPUID")
    problem = (
        f"this host cannot run a replay ({failure}), which needs seccomp, and must trap the "
        "instruction CPUID to hide the processor's random numbers from programs"
    )
    remedy = "use a host that allows seccomp, and has the flag cpuid_fault in /proc/cpuinfo"
    return failed("exact replay", Need.EXTRA, problem, remedy, required=False)


def check_replay() -> None:
    """Raise ReplayError unless this host can run kernels in virtual time."""
    if (check := _examine_replay()).remedy:
        raise ReplayError(check.found, hint=check.remedy)


def examine_extras() -> Iterator[Check]:
    """Check for ptrace, which `--guarded` needs, and for the needs of a replay."""
    yield check_ptrace(required=False)
    yield _examine_replay()
