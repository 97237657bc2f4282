# SPDX-License-Identifier: GPL-2.0-or-later
"""Probes for the features that the host's kernel allows an ordinary process."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from ssi.host.syscalls import memfd_create

_libc = ctypes.CDLL(None, use_errno=True)

PR_SET_SECCOMP = 22
SECCOMP_MODE_FILTER = 2
PTRACE_TRACEME = 0

PROBE_S = 10


def _errno(result: int) -> int:
    return ctypes.get_errno() if result < 0 else 0


def _filter_calls() -> int:
    # A kernel that accepts filters fails on the null pointer with EFAULT.
    error = _errno(_libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, None, 0, 0))
    return 0 if error == errno.EFAULT else error


def _try_in_child(attempt: Callable[[], int]) -> str | None:
    """Run `attempt`, which returns an errno, in a child process; return the error, if any."""
    pid = os.fork()
    if pid == 0:
        os._exit(attempt())
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if status < 0:
        return f"killed by signal {-status}"
    return os.strerror(status) if status else None


def try_seccomp() -> str | None:
    """Return why a process may not filter its own system calls, None when it may."""
    return _try_in_child(_filter_calls)


def try_ptrace() -> str | None:
    """Return why a process may not be traced by its parent, None when it may."""
    return _try_in_child(lambda: _errno(_libc.ptrace(PTRACE_TRACEME, 0, None, None)))


def try_executable_memory() -> str | None:
    """Return why a memfd, which holds a node's memory, may not be mapped executable, or None."""
    try:
        with os.fdopen(memfd_create("probe"), "r+b") as file:
            file.truncate(mmap.PAGESIZE)
            protection = mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC
            mmap.mmap(file.fileno(), mmap.PAGESIZE, prot=protection).close()
    except OSError as error:
        return error.strerror
    return None


def try_command(*argv: str) -> str | None:
    """Return why `argv` fails, None when it does not."""
    try:
        done = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=PROBE_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if done.returncode == 0:
        return None
    lines = done.stderr.strip().splitlines() or [f"status {done.returncode}"]
    return lines[-1]


def try_imports(*modules: str) -> str | None:
    """Return which of `modules` Python cannot import, None when all imports succeed."""
    return try_command(sys.executable, "-c", f"import {', '.join(modules)}")


def read_least_glibc(program: Path) -> int:
    """Return N for the oldest glibc 2.N that runs `program`."""
    return max(map(int, re.findall(rb"\0GLIBC_2\.(\d+)", program.read_bytes())), default=0)
