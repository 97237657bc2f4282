# SPDX-License-Identifier: GPL-2.0-or-later
"""Holding processes, so that their parent does not hear that they stop or end.

What CRIU makes of a task does not stand a SIGCHLD (criu/pie/restorer.c: sigchld_handler). To hold
is to trace, and to trace is a matter of one thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import os
import signal
from collections.abc import AsyncIterator, Collection
from concurrent.futures import ThreadPoolExecutor

_CONTINUE, _DETACH, _SEIZE, _INTERRUPT = 7, 17, 0x4206, 0x4207
_WALL = 0x40000000
_STOPS = {signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU}

WITHIN_S = 5.0

_libc = ctypes.CDLL(None, use_errno=True)


@contextlib.asynccontextmanager
async def holding(pids: Collection[int]) -> AsyncIterator[None]:
    """Hold these as long as this lasts; those that cannot be held have ended, or are traced.

    Raises TimeoutError if one waits for something that cannot be interrupted.
    """
    if not pids:
        yield
        return
    thread = ThreadPoolExecutor(1, "holding")
    stopped: dict[int, int] = {}
    try:
        async with asyncio.timeout(WITHIN_S):
            await asyncio.get_running_loop().run_in_executor(thread, _hold, pids, stopped)
        yield
    finally:
        thread.submit(_let_go, stopped)
        thread.shutdown(wait=False)


def _hold(pids: Collection[int], stopped: dict[int, int]) -> None:
    for pid in pids:
        with contextlib.suppress(OSError):
            _trace(_SEIZE, pid)
            _trace(_INTERRUPT, pid)
            stopped[pid] = _wait_stop(pid)


def _let_go(stopped: dict[int, int]) -> None:
    for pid, number in stopped.items():
        # One that was killed meanwhile is told of now: to let go of it is all.
        with contextlib.suppress(OSError):
            _trace(_DETACH, pid, number)


def _wait_stop(pid: int) -> int:
    """Wait until it is held; return the signal that it was about to get, 0 for none."""
    _, status = os.waitpid(pid, _WALL)
    by_us = status >> 16
    return os.WSTOPSIG(status) if os.WIFSTOPPED(status) and not by_us else 0


def _trace(request: int, pid: int, data: int = 0) -> None:
    words = (ctypes.c_long(request), ctypes.c_long(pid), ctypes.c_void_p(0), ctypes.c_void_p(data))
    if _libc.ptrace(*words) == -1:
        number = ctypes.get_errno()
        if number != errno.ESRCH:
            raise OSError(number, os.strerror(number), f"process {pid}")
        raise ProcessLookupError(number, os.strerror(number), f"process {pid}")


def find_stop(pid: int) -> int:
    """Return the signal by which a stopped process was stopped, which /proc does not say; or 0.

    It is traced for a moment, and stays stopped. Not for an event loop's thread: it waits, and only
    the thread that traces may.
    """
    with contextlib.suppress(OSError):
        _trace(_SEIZE, pid)
        found, status = os.waitpid(pid, _WALL | os.WNOHANG)
        if not found:
            # It has just gone on: only who is stopped can be let go.
            _trace(_INTERRUPT, pid)
            _, status = os.waitpid(pid, _WALL)
        if os.WIFSTOPPED(status):
            _trace(_DETACH, pid)
            return os.WSTOPSIG(status) if os.WSTOPSIG(status) in _STOPS else 0
    return 0
