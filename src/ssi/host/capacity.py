# SPDX-License-Identifier: GPL-2.0-or-later
"""Whether this host can carry more nodes."""

from __future__ import annotations

import resource
import sys
from pathlib import Path

from ssi.common.errors import SsiError

CONTAINER_LIMIT = Path("/sys/fs/cgroup/memory.max")
MAP_LIMIT = Path("/proc/sys/vm/max_map_count")

MAPPINGS = 256
"""Each kernel needs about 50 at its boot, whatever the cluster's size."""
BOOTED_MIB = 170
"""What an idle node and its passt take; the rest of a node's memory costs nothing until its use."""
LIMITS = (
    ("processes", resource.RLIMIT_NPROC, 0, 16, "ulimit -u"),
    # The supervisor raises its soft limit.
    ("open files", resource.RLIMIT_NOFILE, 1, 12, "ulimit -Hn"),
)
"""Each limit, whether its hard value counts, an idle node's need, and the shell's command."""


def read_available_mib(*, swap: bool = False) -> int:
    """Return the memory that new processes can get."""
    names = ("MemAvailable:", "SwapFree:") if swap else ("MemAvailable:",)
    lines = Path("/proc/meminfo").read_text().splitlines()
    free = sum(int(line.split()[1]) for line in lines if line.startswith(names))
    return min(free >> 10, _read_container_limit_mib())


def _read_container_limit_mib() -> int:
    """Return the memory limit of this container's cgroup, which /proc/meminfo ignores."""
    try:
        return int(CONTAINER_LIMIT.read_text()) >> 20
    except (OSError, ValueError):  # no container, or "max"
        return sys.maxsize


def check_room(new: int, running: int = 0) -> None:
    """Raise SsiError if the host cannot even boot `new` nodes beside `running` ones."""
    if (free := read_available_mib(swap=True)) < new * BOOTED_MIB:
        raise SsiError(
            f"the new nodes need {new * BOOTED_MIB} MiB of memory, and this host has {free} free",
            hint=f"that is enough for {free // BOOTED_MIB} nodes",
        )
    if MAP_LIMIT.exists() and (most := int(MAP_LIMIT.read_text())) < MAPPINGS:
        raise SsiError(
            f"a node needs {MAPPINGS} mappings, and the limit is {most}",
            hint="raise `sysctl vm.max_map_count`",
        )
    for name, limit, which, each, command in LIMITS:
        most, wanted = resource.getrlimit(limit)[which], each * (new + running)
        if most != resource.RLIM_INFINITY and most < wanted:
            raise SsiError(
                f"{new + running} nodes need {wanted} {name}, and the limit is {most}",
                hint=f"start fewer nodes, or raise `{command}`",
            )


def raise_file_limit() -> None:
    """Allow this process as many open files as it may have."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
