# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads local processes' entries in /proc, and starts the ramdisk's daemons."""

from __future__ import annotations

import contextlib
import os
import re
import signal
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from ssi.node.base.smallfiles import closing_fd, read_record

FENCING_LOG = "/var/log/cluster/warden.log"
LOG = "/run/ssi/daemons.log"
ON_ROOT = "/sysroot/"

HZ = 100
"""Clock ticks per second, as /proc reports them."""

# The indexes of the fields after the name in /proc/PID/stat.
STATE = 0
PARENT = 1
GROUP = 2
SESSION = 3
FLAGS = 6
_USER = 11
_SYSTEM = 12
NICE = 16
THREADS = 17
START = 19
PAGES = 21
EXIT_CODE = 49

_PF_EXITING = 0x4
PF_FORKNOEXEC = 0x40
_KILLED = 1 << (signal.SIGKILL - 1)
_RANGE = re.compile(rb"([0-9a-f]+)-[0-9a-f]+ ")

URGENT = -15
"""The nice value of work that must run ahead of a node's busy processes, because other processes
wait for it: ssid, and CRIU (MOVE_NICE in native/criu/move.h)."""

MAX_START_TIME = 2**34 - 1
"""The largest result of start_of(): five years."""


def start_process(
    argv: Sequence[str],
    environment: Mapping[str, str] | None = None,
    *,
    fds: Collection[int] = (),
    log_path: str = LOG,
) -> int:
    """Start `argv` in a session of its own, its output in a log; return its PID.

    The process inherits `fds` under their numbers. This function uses neither subprocess nor
    asyncio: corosync starts while these modules load.
    """
    # posix_spawn returns only when the program has been read, and the root file system may block
    # until ssid has had a dead node fenced. So a program of the ramdisk does the exec instead.
    if argv[0].startswith(ON_ROOT):
        argv = ["busybox", "env", *argv]
    log = os.open(log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o640)
    with closing_fd(log):
        return os.posix_spawnp(
            argv[0],
            list(argv),
            os.environ if environment is None else environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, log, 1),
                (os.POSIX_SPAWN_DUP2, log, 2),
                # dup2 onto itself keeps a descriptor open across the exec.
                *((os.POSIX_SPAWN_DUP2, fd, fd) for fd in fds),
            ],
            setsid=True,
        )


def reap(pid: int) -> bool:
    """Reap a child of ssid that has ended; False if the child still runs."""
    with contextlib.suppress(ChildProcessError):
        return os.waitpid(pid, os.WNOHANG)[0] == pid
    return True


def kill(pid: int, number: int = signal.SIGKILL) -> None:
    """Signal a process, unless it is gone."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def list_pids() -> list[int]:
    """Return the PIDs of this kernel's processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def find_processes(name: str) -> Iterator[int]:
    """Yield the PIDs of the ramdisk's processes called `name`.

    A process with that name in another mount namespace belongs to a user, and is ignored.
    """
    own = os.readlink("/proc/self/ns/mnt")
    for pid in list_pids():
        try:
            found = read_record(f"/proc/{pid}/comm").rstrip("\n") == name
            if found and os.readlink(f"/proc/{pid}/ns/mnt") == own:
                yield pid
        except OSError:
            continue  # the process has just ended


def find_process(name: str) -> int:
    """Return the PID of the ramdisk's process called `name`, or 0."""
    return next(find_processes(name), 0)


def read_name(pid: int) -> str:
    """Return the name of a process, which its user may have chosen; empty if it is gone."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return read_record(f"/proc/{pid}/comm").strip()
    return ""


def list_userland() -> list[int]:
    """Return the PIDs of all processes outside the ramdisk's mount namespace."""
    own = os.readlink("/proc/self/ns/mnt")
    pids = []
    for pid in list_pids():
        try:
            # Kernel threads and zombies have no program. kdevtmpfs has its own mount namespace.
            os.readlink(f"/proc/{pid}/exe")
            if os.readlink(f"/proc/{pid}/ns/mnt") != own:
                pids.append(pid)
        except OSError:
            continue
    return pids


def list_exiting() -> list[int]:
    """Return the processes that are closing their files, or whose first thread alone has ended."""
    pids = []
    for pid in list_pids():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, IndexError):
            fields = read_stat(pid)
            if int(fields[FLAGS]) & _PF_EXITING and (fields[0] != "Z" or int(fields[THREADS]) > 1):
                pids.append(pid)
    return pids


def is_ending(pid: int) -> bool:
    """Return whether a process has ended, or will as soon as it can."""
    try:
        fields, status = read_stat(pid), read_status(pid)
    except OSError:
        return True
    # Thousands of groups push the signals out of the part that is read.
    is_killed = "SigBlk" in status and join_masks(status, "SigPnd", "ShdPnd") & _KILLED
    return fields[STATE] in "ZX" or bool(int(fields[FLAGS]) & _PF_EXITING or is_killed)


def is_fork(pid: int) -> bool:
    """Return whether a process still runs its parent's program: an exec may be about to follow."""
    return has_flag(pid, PF_FORKNOEXEC)


def has_flag(pid: int, flag: int) -> bool:
    """Return whether a process exists and has this PF_* flag of the kernel."""
    try:
        return bool(int(read_stat(pid)[FLAGS]) & flag)
    except OSError:
        return False


def state_of(pid: int) -> str:
    """Return the letter for the state of a process or thread; X if it is gone."""
    try:
        return read_stat(pid)[STATE]
    except (OSError, IndexError):
        return "X"


def find_start(pid: int) -> int:
    """Return when a process began, as `start_of` does; 0 if it is gone."""
    try:
        return start_of(pid)
    except (OSError, ValueError, IndexError):
        return 0


def start_of(pid: int) -> int:
    """Return when process `pid` began, in ticks since boot: PID and time identify a process."""
    return int(read_stat(pid)[START])


def read_stat(pid: int) -> list[str]:
    """Return the fields after the name in /proc/PID/stat; raises OSError."""
    return read_record(f"/proc/{pid}/stat").rpartition(")")[2].split()


def count_ran_s(fields: Sequence[str]) -> float:
    """Return a process's CPU time in seconds, given the fields of its stat file."""
    return (int(fields[_USER]) + int(fields[_SYSTEM])) / HZ


def find_flagged(pid: int, flag: bytes) -> Iterator[int]:
    """Yield the address of each mapping that has `flag` among its VmFlags; raises OSError."""
    start = 0
    # Line by line: the file has a kilobyte for each mapping.
    with Path(f"/proc/{pid}/smaps").open("rb") as lines:
        for line in lines:
            if found := _RANGE.match(line):
                start = int(found[1], 16)
            elif line.startswith(b"VmFlags:") and flag in line.split():
                yield start


def read_status(pid: int) -> dict[str, list[str]]:
    """Return the words of /proc/PID/status; raises ProcessLookupError."""
    try:
        lines = read_record(f"/proc/{pid}/status").splitlines()
    except OSError as error:
        raise ProcessLookupError(pid) from error
    return {key: value.split() for key, _, value in (line.partition(":") for line in lines)}


def join_masks(status: Mapping[str, list[str]], *names: str) -> int:
    """Return the union of these sets of signals or capabilities in a status."""
    mask = 0
    for name in names:
        mask |= int(status[name][0], 16)
    return mask
