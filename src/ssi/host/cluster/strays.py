# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds and kills the processes of nodes whose supervisor and cleanup process were both killed."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.host.cluster.liveness import is_alive
from ssi.host.cluster.spec import ClusterPlace, list_running
from ssi.host.drivers import DRIVERS
from ssi.host.processes import group_members, list_host_pids, read_proc, send_kill

ENDS_WITHIN_S = 10.0


def end_strays(place: ClusterPlace) -> Iterator[int]:
    """Kill the leftover processes of the cluster's nodes, and yield each killed process group.

    The caller holds the cluster's lock. Raises SsiError if a process does not die.
    """
    for group in sorted(find_strays(place)):
        _kill_group(group)
        yield group


def find_strays(place: ClusterPlace) -> set[int]:
    """Return the living process groups that certainly belong to the cluster's nodes."""
    others = (other for other in list_running() if other != place and is_alive(other))
    taken = {group for other in others for group in _read_groups(other)}
    noted = {group for group in _read_groups(place) - taken if _is_of(group, place)}
    if place.changes.exists():
        return noted | _find_kernels(place.changes)
    # Other clusters read a borrowed root, too.
    return noted if place.root.is_symlink() else noted | _find_kernels(place.root)


def _read_groups(place: ClusterPlace) -> set[int]:
    try:
        numbers = place.groups.read_text().split()
    except OSError:
        return set()
    return {int(number) for number in numbers if number.isdigit() and int(number) > 1}


def _find_kernels(root: Path) -> set[int]:
    """Return the process groups of the kernels that have `root` open, recorded or not."""
    groups = set()
    for driver in DRIVERS:
        for pid in find_holders(root, driver.disk_marker):
            with contextlib.suppress(ProcessLookupError):
                groups.add(os.getpgid(pid))
    return groups


def _is_of(group: int, place: ClusterPlace) -> bool:
    """Return whether process group `group` belongs to a node of the cluster.

    The number alone proves nothing: after a reboot of the host any process may have that number.
    """
    members = group_members(group)
    if not members or not all(_is_ours(pid, group) for pid in members):
        return False
    return any(driver.is_stray(group, members, place.runtime) for driver in DRIVERS)


def _is_ours(pid: int, session: int) -> bool:
    try:
        return Path(f"/proc/{pid}").stat().st_uid == os.getuid() and os.getsid(pid) == session
    except OSError:
        return True  # the process has just exited, which is no reason to keep the others


def _kill_group(group: int) -> None:
    send_kill(group)
    deadline = time.monotonic() + ENDS_WITHIN_S
    while group_members(group):
        if time.monotonic() > deadline:
            raise SsiError(f"process group {group} has not exited after SIGKILL", hint="see dmesg")
        time.sleep(0.01)  # the processes are not our children, so wait(2) cannot be used


def find_holders(path: Path, argument: str) -> list[int]:
    """Return the other processes that have `path` open, and `argument` in their command line."""
    named = (pid for pid in list_host_pids() if argument in read_proc(pid, "cmdline"))
    return [pid for pid in named if pid != os.getpid() and _has_open(pid, path)]


def _has_open(pid: int, path: Path) -> bool:
    """Return whether a process has the file at `path` open, as far as we can see."""
    try:
        return any(fd.samefile(path) for fd in Path(f"/proc/{pid}/fd").iterdir())
    except OSError:
        return False  # the process is another user's, or has exited
