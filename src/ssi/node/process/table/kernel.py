# SPDX-License-Identifier: GPL-2.0-or-later
"""The process table's interface to the local kernel, as one object that a simulation replaces."""

from __future__ import annotations

import os
import secrets
import socket
from pathlib import Path

from ssi.node.base import (
    caller,
    cgroups,
    exits,
    faults,
    features,
    marks,
    pids,
    processes,
    shown,
    smallfiles,
    usage,
)
from ssi.node.process.files import descriptors, flocks
from ssi.node.process.local import confinement, holding, jobcontrol, signals
from ssi.node.process.table import stops, waking
from ssi.node.userland import launcher


def _exists(pid: int) -> bool:
    return os.access(f"/proc/{pid}", os.F_OK)


def _mounts_of(pid: int) -> int:
    return os.stat(f"/proc/{pid}/ns/mnt").st_ino  # noqa: PTH116 - a Path would take as long


def _listen(path: str) -> socket.socket:
    smallfiles.forget_file(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(path)
    listener.listen()
    return listener


def _make_id() -> str:
    return secrets.token_hex(8)


class LocalKernel:
    """The real kernel's calls. This class has no state and makes no decisions."""

    directory = Path("/run/ssi")
    """The directory for files that survive a restart of ssid, but not a reboot."""
    has_substitutes = features.SUBSTITUTES
    has_mounts = features.MOUNTS
    has_origins = features.ORIGINS
    has_trusted = features.TRUSTED

    # -- queries on processes ----------------------------------------------------------------------

    exists = staticmethod(_exists)
    mounts_of = staticmethod(_mounts_of)
    list_pids = staticmethod(processes.list_pids)
    start_of = staticmethod(processes.start_of)
    find_start = staticmethod(processes.find_start)
    is_ending = staticmethod(processes.is_ending)
    is_fork = staticmethod(processes.is_fork)
    read_stat = staticmethod(processes.read_stat)
    read_status = staticmethod(processes.read_status)
    parent_of = staticmethod(jobcontrol.parent_of)
    read_start_ns = staticmethod(shown.read_start_ns)
    read_shown_parent = staticmethod(shown.read_shown_parent)
    group_of = staticmethod(jobcontrol.group_of)
    session_of = staticmethod(jobcontrol.session_of)
    list_children = staticmethod(jobcontrol.list_children)
    list_group = staticmethod(jobcontrol.list_group)
    list_zombies = staticmethod(jobcontrol.list_zombies)
    list_people = staticmethod(jobcontrol.list_people)
    is_in_use = staticmethod(pids.is_in_use)
    look = staticmethod(waking.look)
    is_stopped = staticmethod(waking.is_stopped)
    is_protected = staticmethod(waking.is_protected)
    is_stranger = staticmethod(waking.is_stranger)
    read_caller = staticmethod(caller.read_caller)
    read_limits = staticmethod(caller.read_limits)
    read_cgroup = staticmethod(cgroups.unit_of)
    read_usage = staticmethod(usage.read_usage)
    read_total = staticmethod(usage.read_total)
    read_stops = staticmethod(stops.read_stops)
    read_zombie = staticmethod(exits.read_zombie)
    list_inherited = staticmethod(descriptors.list_inherited)
    find_for_start = staticmethod(confinement.find_for_start)

    # -- waits -------------------------------------------------------------------------------------

    wait_status = staticmethod(exits.wait_status)
    wait_reaped = staticmethod(exits.wait_reaped)
    wait_freed = staticmethod(launcher.wait_freed)
    yield_cpu = staticmethod(os.sched_yield)

    # -- actions on processes ----------------------------------------------------------------------

    kill = staticmethod(processes.kill)
    send = staticmethod(signals.send)
    deliver = staticmethod(signals.deliver)
    wake = staticmethod(waking.wake)
    holding = staticmethod(holding.holding)
    restore_stops = staticmethod(stops.restore_stops)
    drop_name = staticmethod(marks.drop_name)
    show_parent = staticmethod(shown.show_parent)
    show_reaper = staticmethod(shown.show_reaper)
    raise_usage = staticmethod(usage.raise_usage)
    raise_total = staticmethod(usage.raise_total)
    any_pid = staticmethod(pids.any_pid)
    reserve = staticmethod(pids.reserve)
    take_flocks = staticmethod(flocks.retake_all)
    hit = staticmethod(faults.hit)

    # -- records, and the parent proxies' sockets --------------------------------------------------

    make_id = staticmethod(_make_id)
    write_line = staticmethod(smallfiles.write_line)
    forget_file = staticmethod(smallfiles.forget_file)
    listen = staticmethod(_listen)
    make_client = staticmethod(launcher.Launcher)
