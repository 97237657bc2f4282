# SPDX-License-Identifier: GPL-2.0-or-later
"""Probes for features of the host's processor and kernel."""

from __future__ import annotations

import os
import platform
import re
import signal
import subprocess
import sys
from pathlib import Path

from ssi.host.checks import Check, failed, passed
from ssi.host.packages import Need
from ssi.host.paths import cache_dir, find_existing

PROBE_S = 10
IMPORT_S = 120
"""On a slow host, Python needs long to compile the modules at their first import."""

# A policy may kill the process that makes a forbidden call, so a child makes the calls. It is a new
# interpreter, because a fork of a caller with threads is unsafe. The numbers are those of x86_64.
_CALLING = """
import ctypes, errno, os, resource, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
libc = ctypes.CDLL(None, use_errno=True)
def call(name, *numbers, expected=0):
    if libc.syscall(*map(ctypes.c_long, numbers)) < 0 and ctypes.get_errno() != expected:
        sys.exit(f"{name}: {os.strerror(ctypes.get_errno())}")
"""
# SECCOMP_SET_MODE_FILTER with a null pointer: a kernel that accepts filters fails with EFAULT.
# UML calls PTRACE_KILL in this mode too. That call may fail, but must not kill the caller.
_SECCOMP = """
call("seccomp", 317, 1, 1, 0, expected=errno.EFAULT)
call("close_range", 436, 1000, 1000, 0)
libc.syscall(101, 8, 0, 0, 0)
"""
_PTRACE = 'call("ptrace", 101, 0, 0, 0, 0)'  # PTRACE_TRACEME
_CPUID = 'call("arch_prctl", 158, 0x1012, 1)'  # ARCH_SET_CPUID, with the present value


def try_command(*argv: str, timeout_s: float = PROBE_S) -> str | None:
    """Return why `argv` fails, None when it does not."""
    try:
        done = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=timeout_s,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if done.returncode == 0:
        return None
    if done.returncode < 0:
        return f"killed: {signal.strsignal(-done.returncode)}"
    lines = done.stderr.strip().splitlines() or [f"status {done.returncode}"]
    return lines[-1]


def try_imports(*modules: str) -> str | None:
    """Return which of `modules` Python cannot import, None when all imports succeed."""
    return try_command(sys.executable, "-c", f"import {', '.join(modules)}", timeout_s=IMPORT_S)


def read_least_glibc(program: Path) -> int:
    """Return N for the oldest glibc 2.N that runs `program`."""
    return max(map(int, re.findall(rb"\0GLIBC_2\.(\d+)", program.read_bytes())), default=0)


def try_seccomp() -> str | None:
    """Return why UML's seccomp mode cannot work here, None when it can."""
    return try_command(sys.executable, "-ISc", _CALLING + _SECCOMP)


def try_ptrace() -> str | None:
    """Return why UML's ptrace mode cannot work here, None when it can."""
    return try_command(sys.executable, "-ISc", _CALLING + _PTRACE)


def try_replay() -> str | None:
    """Return why this host cannot use seccomp mode and trap CPUID, None when it can."""
    return try_command(sys.executable, "-ISc", _CALLING + _SECCOMP + _CPUID)


def find_executable_dir() -> Path | None:
    """Return a directory in which this user can create and run temporary programs."""
    for directory in *map(Path, ("/tmp", "/var/tmp", "/dev/shm")), find_existing(cache_dir()):
        if os.access(directory, os.W_OK) and not os.statvfs(directory).f_flag & os.ST_NOEXEC:
            return directory
    return None


def check_processor() -> Check:
    """Check the architecture. All other probes assume x86_64."""
    if (machine := platform.machine()) == "x86_64":
        return passed("processor", Need.RUN, machine)
    problem = f"the processor is {machine}, and virtual nodes run only on x86_64"
    return failed("processor", Need.RUN, problem, "use an x86_64 machine or CI runner")
