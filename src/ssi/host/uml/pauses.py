# SPDX-License-Identifier: GPL-2.0-or-later
"""Pauses a cluster's kernels on this host, and stops their clock meanwhile (uml-pause.patch)."""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import os
import signal
import time
import weakref
from collections.abc import Collection

from ssi.common import uapi
from ssi.common.errors import TimedOut
from ssi.host.processes import GONE_OR_HIDDEN, list_process_tree, read_proc
from ssi.host.syscalls import memfd_create

STOP_S = 10.0


def _is_stopped(kernel: int) -> bool:
    """Return whether no thread of a kernel runs; one of them writes to the disks."""
    with contextlib.suppress(*GONE_OR_HIDDEN):
        threads = os.listdir(f"/proc/{kernel}/task")
        stats = (read_proc(kernel, f"task/{thread}/stat") for thread in threads)
        return all(stat.rpartition(") ")[2][:1] in "TtZX" for stat in stats)
    return True


def _is_tracing(kernel: int) -> bool:
    """Return whether a kernel has chosen ptrace, because the host forbids seccomp."""
    return any(
        f"TracerPid:\t{kernel}\n" in read_proc(pid, "status") for pid in list_process_tree(kernel)
    )


class Pauses:
    """Stops and continues kernels, and keeps the clock that they read."""

    def __init__(self) -> None:
        self.file = memfd_create("pauses")
        weakref.finalize(self, os.close, self.file)
        os.ftruncate(self.file, uapi.uml_pauses.size)
        self._shared = memoryview(mmap.mmap(self.file, 0)).cast("q")
        self._stopped: list[int] = []

    def _read_ns(self) -> int:
        shared = self._shared[0]
        return -shared if shared < 0 else time.monotonic_ns() - shared

    def read_clock(self) -> float:
        """Return the monotonic time without the pauses, in seconds."""
        return self._read_ns() / 1e9

    def _signal(self, number: int) -> None:
        for target in self._stopped:
            with contextlib.suppress(ProcessLookupError):
                os.kill(target, number)

    async def begin(self, kernels: Collection[int], *, guarded: bool) -> None:
        """Stop the clock and these kernels; raises TimedOut."""
        # A kernel that traces its processes would treat their SIGSTOP as a bug.
        self._stopped = [one if guarded or _is_tracing(one) else -one for one in kernels]
        self._signal(signal.SIGSTOP)
        self._shared[0] = -self._read_ns()
        until = time.monotonic() + STOP_S
        while not all(map(_is_stopped, kernels)):
            if time.monotonic() > until:
                raise TimedOut(
                    f"a kernel did not pause within {STOP_S:.0f} s; the host's disk may be busy"
                )
            await asyncio.sleep(0.002)

    def end(self) -> None:
        """Resume the clock and the kernels."""
        self._shared[0] = time.monotonic_ns() - self._read_ns()
        self._signal(signal.SIGCONT)
        self._stopped = []
