# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts, finds and kills processes of the host, mostly by their process groups."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import IO

PR_SET_CHILD_SUBREAPER = 36

GONE_OR_HIDDEN = FileNotFoundError, ProcessLookupError, PermissionError
"""The errors for a process that has exited, or whose PID another user has."""

ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}

_PEER = struct.Struct("3i")
_libc = ctypes.CDLL(None, use_errno=True)


def become_subreaper() -> None:
    """Adopt orphaned descendants of this process, so that it can wait for them."""
    if _libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER)")


def _children() -> list[int]:
    return [int(pid) for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()]


def end_descendants() -> None:
    """Kill all descendants of this subreaper, which inherits the children of each victim."""
    while pids := _children():
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for pid in pids:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, 0)


def list_host_pids() -> list[int]:
    """Return the PIDs of all processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def read_proc(pid: int, name: str) -> str:
    """Return a file of /proc/PID; empty if the process has exited."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""


def group_members(group: int) -> list[int]:
    """Return the PIDs of the living processes in process group `group`."""

    def may_belong(pid: int) -> bool:
        # A hundred nodes have thousands of processes, and this call is far cheaper than the file.
        try:
            return os.getpgid(pid) == group
        except GONE_OR_HIDDEN:
            return True

    return list(read_stats(group, filter(may_belong, list_host_pids())))


def list_process_tree(pid: int) -> list[int]:
    """Return a process and its children. This covers a live kernel without a scan of /proc."""
    threads = Path(f"/proc/{pid}/task")
    with contextlib.suppress(OSError):  # a failed sample must never stop the cluster
        lists = [read_proc(pid, f"task/{thread.name}/children") for thread in threads.iterdir()]
        return [pid, *map(int, " ".join(lists).split())]
    return []


def list_descendants(pid: int) -> list[int]:
    """Return the children of a process, their children, and so on."""
    return [
        one for child in list_process_tree(pid)[1:] for one in (child, *list_descendants(child))
    ]


def read_peer(connection: socket.socket) -> tuple[int, int]:
    """Return the PID and the user ID of the process at the other end of a Unix socket."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size)
    pid, uid, _ = _PEER.unpack(credentials)
    return pid, uid


def read_stats(group: int, pids: Iterable[int]) -> dict[int, list[str]]:
    """Return the fields after the name in /proc/PID/stat, for the live `pids` in `group`."""
    stats = {}
    for pid in pids:
        fields = read_proc(pid, "stat").rpartition(")")[2].split()
        if fields and int(fields[2]) == group and fields[0] not in "ZX":
            stats[pid] = fields
    return stats


def send_kill(group: int) -> None:
    """Send SIGKILL to process group `group`, if it still exists."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


def reap_group(group: int) -> None:
    """Collect dead children of ours in process group `group`."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-group, os.WNOHANG)[0]:
            pass


def end_group(leader: subprocess.Popen[bytes]) -> None:
    """Kill a process and its group, and block until all have exited."""
    send_kill(leader.pid)
    leader.wait()
    while group_members(leader.pid):
        send_kill(leader.pid)
        time.sleep(0.005)  # the kernel does not report the end of a group
    reap_group(leader.pid)


class ProcessGroup:
    """A running program, such as a kernel, with all the processes that it has started."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    @classmethod
    async def start(
        cls,
        argv: Sequence[str],
        *,
        pass_fds: Sequence[int],
        log: IO[bytes],
        environment: Mapping[str, str] = ENVIRONMENT,
        terminal: tuple[int, int] | None = None,
    ) -> ProcessGroup:
        """Start `argv` as the leader of a new process group.

        Its output goes to `log`, unless `terminal` replaces its standard input and output.
        """
        stdin, stdout = terminal or (asyncio.subprocess.DEVNULL, log.fileno())
        process = await asyncio.create_subprocess_exec(
            *argv,
            stdin=stdin,
            stdout=stdout,
            stderr=log,
            pass_fds=pass_fds,
            start_new_session=True,
            env=environment,
        )
        return cls(process)

    @property
    def group(self) -> int:
        """The process group, which is also the PID of its first process."""
        return self._process.pid

    async def wait(self) -> int:
        """Wait for the first process, and then kill the others; return the first one's status."""
        status = await self._process.wait()
        # The other processes survive the first one, and may have writes to a disk in progress.
        while group_members(self.group):
            send_kill(self.group)
            await asyncio.sleep(0.005)  # the kernel does not report the end of a group
        reap_group(self.group)
        return status

    async def kill(self) -> None:
        """Kill all processes; return when they have exited."""
        send_kill(self.group)
        await self.wait()
