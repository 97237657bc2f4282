# SPDX-License-Identifier: GPL-2.0-or-later
"""Holds processes with ptrace, so that their parent gets no SIGCHLD during its restore.

A task that CRIU is restoring fails on a SIGCHLD (criu/pie/restorer.c: sigchld_handler). A single
thread must do all the tracing.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Collection

from ssi.node.base.libc import syscall
from ssi.node.base.threads import Threads
from ssi.node.base.waiting import time_limit

_SYS_PTRACE = 101  # x86-64
_PTRACE_DETACH = 17
_PTRACE_SEIZE = 0x4206
_PTRACE_INTERRUPT = 0x4207
_WALL = 0x40000000

TIMEOUT_S = 5.0


@contextlib.asynccontextmanager
async def holding(pids: Collection[int]) -> AsyncIterator[None]:
    """Hold these processes within the context; skip processes that have exited or are traced.

    Raises TimeoutError if a process is in an uninterruptible wait.
    """
    if not pids:
        yield
        return
    thread = Threads(1, "holding")
    stopped: dict[int, int] = {}
    try:
        async with time_limit(TIMEOUT_S, "the processes did not stop"):
            await asyncio.get_running_loop().run_in_executor(thread, _hold, pids, stopped)
        yield
    finally:
        thread.submit(_let_go, stopped)
        thread.shutdown(wait=False)


def _hold(pids: Collection[int], stopped: dict[int, int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError, ChildProcessError):
            _trace(_PTRACE_SEIZE, pid)
            _trace(_PTRACE_INTERRUPT, pid)
            stopped[pid] = _wait_stop(pid)


def _let_go(stopped: dict[int, int]) -> None:
    for pid, number in stopped.items():
        # If the process was killed meanwhile, detaching is enough to notify its parent.
        with contextlib.suppress(ProcessLookupError):
            _trace(_PTRACE_DETACH, pid, number)


def _wait_stop(pid: int) -> int:
    """Wait until a process is held; return the signal that was about to arrive, 0 for none."""
    _, status = os.waitpid(pid, _WALL)
    by_us = status >> 16
    return os.WSTOPSIG(status) if os.WIFSTOPPED(status) and not by_us else 0


def _trace(request: int, pid: int, data: int = 0) -> None:
    syscall(_SYS_PTRACE, request, pid, 0, data)
