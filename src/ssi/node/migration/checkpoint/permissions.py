# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks who may save a process, and who may restart a checkpoint.

CRIU runs as root, so ssid first tries what CRIU will do with the caller's credentials. The
functions raise CannotMove with EPERM.
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import resource
from collections.abc import Collection, Iterable, Iterator

from ssi.node.base.caller import Caller, read_caller
from ssi.node.base.capabilities import SECBIT_KEEP_CAPS, Capability, name_capabilities
from ssi.node.base.impersonation import inspect_as, is_like_ssid
from ssi.node.base.libc import syscall
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import closing_fd
from ssi.node.migration.checkpoint.saved import SavedProcess
from ssi.node.migration.criu.criu import OWN_FILES, CannotMove
from ssi.node.migration.criu.privileges import find_dropped
from ssi.node.migration.files.usedfiles import NamedFile, UsedFiles
from ssi.node.userland.inside import in_userland
from ssi.node.userland.rootfiles import identify

RLIM_NLIMITS = 16

_SYS_FACCESSAT2 = 439  # x86-64
_AT_EACCESS = 0x200
_AT_EMPTY_PATH = 0x1000


def _refuse(reason: str) -> CannotMove:
    return CannotMove(reason, number=errno.EPERM)


def _list_threads(pid: int) -> list[int]:
    return [int(name) for name in os.listdir(f"/proc/{pid}/task")]


# -- checkpoint ----------------------------------------------------------------------------------


async def check_readable(pid: int, caller: Caller) -> None:
    """Refuse unless `caller` may read a local process's memory; raises ProcessLookupError."""
    if is_like_ssid(caller):
        return
    try:
        await inspect_as(caller, pid, lambda: os.close(os.open(f"/proc/{pid}/mem", os.O_RDONLY)))
    except FileNotFoundError:
        raise ProcessLookupError(pid) from None
    except PermissionError:
        status = read_status(pid)
        if "VmSize" not in status:  # the files of an exited process belong to root
            raise ProcessLookupError(pid) from None
        if str(caller.uids[0]) not in status["Uid"]:
            raise _refuse("the process belongs to another user") from None
        raise _refuse("the process is not dumpable, or has privileges that you lack") from None


def read_permitted(pids: Iterable[int]) -> int:
    """Return the capabilities that any thread of these frozen processes is permitted."""
    permitted = 0
    for thread in (thread for pid in pids for thread in _list_threads(pid)):
        permitted |= read_caller(thread).capabilities.permitted
    return permitted


# -- restart: credentials ------------------------------------------------------------------------


def check_can_restore(caller: Caller) -> None:
    """Refuse unless a child of `caller` can become CRIU."""
    if caller.no_new_privileges:
        raise _refuse(
            "the caller has no_new_privs set and cannot gain privileges, which `restart` needs"
        )
    if dropped := find_dropped(caller):
        raise _refuse(f"the caller has dropped {dropped}, which `restart` needs")


def check_saved(saved: SavedProcess, caller: Caller) -> None:
    """Refuse unless `caller` could assume the credentials in a checkpoint's header."""
    _check_credentials(saved.uids, [*saved.gids, *saved.groups], saved.capabilities, caller)


def check_restored(pid: int, caller: Caller) -> None:
    """Refuse unless `caller` could assume the credentials of each thread of a restored process."""
    own = caller.capabilities
    for thread in map(read_caller, _list_threads(pid)):
        sets, (user, group) = thread.capabilities, thread.file_ids
        held = sets.permitted | sets.inheritable & ~own.inheritable
        _check_credentials(
            [*thread.uids, user], [*thread.gids, group, *thread.groups], held, caller
        )
        if own.securebits & ~sets.securebits & ~SECBIT_KEEP_CAPS:
            raise _refuse("the caller has securebits that the process lacks")


def _check_credentials(
    uids: Collection[int], gids: Collection[int], capabilities: int, caller: Caller
) -> None:
    if not caller.has(Capability.SETUID) and (users := set(uids) - {caller.uids[1]}):
        raise _refuse(f"the file contains a process of another user (UID {min(users)})")
    groups = set(gids) - {caller.gids[1], *caller.groups}
    if not caller.has(Capability.SETGID) and groups:
        raise _refuse(f"the process is in group {min(groups)}, and you are not")
    if lacking := capabilities & ~caller.capabilities.permitted:
        raise _refuse(f"the process has {name_capabilities(lacking)}, which you lack")


# -- restart: files ------------------------------------------------------------------------------


async def check_files(
    members: Iterable[UsedFiles], caller: Caller, skipped: Collection[str] = ()
) -> None:
    """Refuse unless `caller` can open each file by its path, as the processes have it open."""
    if is_like_ssid(caller):
        return
    accesses = (access for one in members for access in _list_accesses(one))
    wanted = dict.fromkeys((file, mode) for file, mode in accesses if file.path not in skipped)

    def check() -> None:
        for file, mode in wanted:
            try:
                _check_access(file, mode, caller)
            except OSError as error:
                number = errno.EPERM if isinstance(error, PermissionError) else errno.EIO
                text = f"you cannot open {file.path}: {error.strerror}"
                raise CannotMove(text, number=number) from error

    await in_userland(check, caller=caller)


def _list_accesses(used_files: UsedFiles) -> Iterator[tuple[NamedFile, int]]:
    """Yield each named file with the mode for access(2)."""
    for file in used_files.list_named():
        if file.writable:
            yield file, os.W_OK if file.is_write_only else os.R_OK | os.W_OK
        else:
            yield file, os.X_OK if file == used_files.directory else os.R_OK


def _check_access(file: NamedFile, mode: int, caller: Caller) -> None:
    # Use one descriptor for all checks, as the path may refer to another file at any moment.
    with closing_fd(os.open(file.path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd:
        if identify(f"{OWN_FILES}/{fd}") != file.identity:
            raise CannotMove(f"{file.path} has been replaced by another file")
        # An owner can change the mode, and may be writing a file that was created read-only.
        if os.fstat(fd).st_uid != caller.file_ids[0]:
            syscall(_SYS_FACCESSAT2, fd, b"", mode, _AT_EACCESS | _AT_EMPTY_PATH)


# -- restart: limits and priorities --------------------------------------------------------------


def lower_limits(pid: int, caller: Caller) -> None:
    """Reduce a frozen process's limits and priorities to those that `caller` could set."""
    if not caller.has(Capability.SYS_RESOURCE):
        for number in range(RLIM_NLIMITS):
            most = resource.prlimit(caller.pid, number)[1]
            own = resource.prlimit(pid, number)
            soft, hard = (min(value, most, key=_as_limit) for value in own)
            if (soft, hard) != own:
                resource.prlimit(pid, number, (soft, hard))
    if not caller.has(Capability.SYS_NICE):
        for thread in _list_threads(pid):
            with contextlib.suppress(ProcessLookupError):
                _lower_priority(thread, caller.pid)


def _lower_priority(thread: int, parent: int) -> None:
    nice = os.getpriority(os.PRIO_PROCESS, parent)
    if os.getpriority(os.PRIO_PROCESS, thread) < nice:
        os.setpriority(os.PRIO_PROCESS, thread, nice)
    allowed = _as_limit(resource.prlimit(parent, resource.RLIMIT_RTPRIO)[1])
    most = max(allowed, os.sched_getparam(parent).sched_priority)
    if os.sched_getparam(thread).sched_priority > most:
        os.sched_setscheduler(thread, os.SCHED_OTHER, os.sched_param(0))


def _as_limit(value: int) -> float:
    return math.inf if value == resource.RLIM_INFINITY else value
