# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects thread states that prevent a migration, which CRIU would report only after a delay."""

from __future__ import annotations

import contextlib
import os

from ssi.node.base.processes import state_of
from ssi.node.base.smallfiles import read_record
from ssi.node.base.waiting import wait_until
from ssi.node.process.local.remedies import Obstacle, Remedy

LOST_FIRST = "its main thread has exited while other threads still run"
VFORKS = frozenset({56, 58, 435})
"""clone, vfork and clone3 of x86-64: these calls wait only with the flag of vfork."""
TIMEOUT_S = 1.0
"""A program that starts another one by posix_spawn waits for less."""


async def find_obstacles(pid: int) -> list[Obstacle]:
    """Return why the threads of local process `pid` cannot migrate."""
    if has_lost_first(pid):
        return [Obstacle(LOST_FIRST)]
    if not await wait_until(lambda: not _waits_in_vfork(pid), timeout_s=TIMEOUT_S):
        return [
            Obstacle("the process is waiting for a child that it created with vfork", Remedy.WAIT)
        ]
    return []


def _list_states(pid: int) -> dict[int, str]:
    """Return the state of each thread as in /proc; nothing if the process is gone."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return {thread: state_of(thread) for thread in map(int, os.listdir(f"/proc/{pid}/task"))}
    return {}


def has_lost_first(pid: int) -> bool:
    """Return whether the main thread of a process has exited while other threads run."""
    states = _list_states(pid)
    return states.get(pid) == "Z" and any(state not in "ZX" for state in states.values())


def _waits_in_vfork(pid: int) -> bool:
    for thread, state in _list_states(pid).items():
        if state == "D":
            with contextlib.suppress(
                FileNotFoundError, ProcessLookupError, PermissionError, ValueError
            ):
                call = read_record(f"/proc/{pid}/task/{thread}/syscall").split()[0]
                if call != "running" and int(call) in VFORKS:
                    return True
    return False
