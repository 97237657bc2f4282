# SPDX-License-Identifier: GPL-2.0-or-later
"""Identifies the node's kernel, and names the features that it has.

Our kernel reports the version of its interface (linux/ssi.h), and has all features. A stock kernel
has those of the DKMS package. The module `unversioned` describes both for older releases.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import os
from collections.abc import Mapping
from pathlib import Path

from ssi.common import uapi
from ssi.common.wire import Value
from ssi.node.base import unversioned
from ssi.node.base.libc import syscall

logger = logging.getLogger(__name__)

_SYS_PRCTL = 157  # x86-64
_KALLSYMS = Path("/proc/kallsyms")
_MODULES_VERSION = Path("/sys/module/dlm/version")
"""Only the DKMS package's module has a version."""


class Feature(Value):
    """A kernel feature, which is true if this kernel has it. `without` describes its absence."""

    name: str
    without: str

    def __bool__(self) -> bool:
        return self.name in identify_kernel().features


class Kernel(Value):
    """What a kernel offers, and where its numbers differ from those of ssi.common.uapi."""

    features: frozenset[str]
    numbers: Mapping[int, int]
    opcodes: Mapping[int, int]


MOUNTS = Feature(
    "mounts",
    "there is no /devfs, a process sees the /dev of the node on which it runs, and local entries "
    "of /proc are links",
)
FUTEXES = Feature("futexes", "a semaphore wakes a process on another node one second late")
NOTICES = Feature("notices", "inotify_init fails with ENOSYS")
IPC = Feature("ipc", "shmget, semget and msgget fail with ENOSYS")
FIFOS = Feature("fifos", "open fails with EREMOTE while another node has the FIFO open")
LOCALHOST = Feature(
    "localhost", "127.0.0.1 and the sockets in /run reach only the servers of this node"
)
ONE_DEVICE = Feature("device", "the st_dev of the root file system differs between nodes")
RUN = Feature("run", "the node has its own /run")
PIPES = Feature("pipes", "a pipe of another node looks like a device")
SUBSTITUTES = Feature(
    "substitutes", "a command started from another node may get a different parent and session"
)
REBIND = Feature("rebind", "a process tree with a Unix socket server cannot migrate")
ROOM = Feature("room", "a process tree with a full terminal buffer cannot migrate")
NAMES = Feature("names", "a service sees the host name of the node on which it currently runs")
GATES = Feature(
    "gates", "a process tree may miss a signal or a Unix socket client while it migrates"
)
ORIGINS = Feature(
    "origins", "a migration changes the start time of a process, and the parent of an orphan"
)
TRUSTED = Feature("trusted", "a process with no_new_privs cannot return to its home node")
SECUREBITS = Feature(
    "securebits", "a command started on another node loses its securebits, except root's noroot"
)
FLOCKS = Feature("flocks", "a process that holds an flock cannot migrate")
QUIET = Feature("quiet", "each new listener waits until all nodes know of it")
"""Only the kernel of an older release can lack this and have `localhost`; `ALL` omits it."""

ALL = (
    Feature("gfs2", "O_APPEND, fsync and MariaDB lose data"),
    Feature("dlm", "a lock request may hang if a node is lost at that moment"),
    Feature("dentries", "`..` and getcwd do not notice a rename by another node"),
    ONE_DEVICE,
    RUN,
    PIPES,
    SUBSTITUTES,
    MOUNTS,
    IPC,
    FUTEXES,
    NOTICES,
    Feature("queues", "mq_open fails with ENOSYS"),
    FIFOS,
    FLOCKS,
    Feature("sockets", "connections to a Unix socket of another node are refused"),
    REBIND,
    ROOM,
    GATES,
    LOCALHOST,
    NAMES,
    ORIGINS,
    TRUSTED,
    SECUREBITS,
    Feature("terminals", "each node has its own /dev/pts/0"),
    Feature(
        "programs", "writing to a program that runs on another node does not fail with ETXTBSY"
    ),
    Feature("positions", "inherited files behave like pipes on another node"),
    Feature("waits", "a migration restarts a sleep"),
    Feature("changes", "a job started with longjob cannot resume after a crash"),
    Feature("transfers", "a migration interrupts a blocked write"),
    Feature("where", "a local process has no /proc/PID/goto"),
    Feature(
        "ghosts",
        "limits and tracers act on the ghost process instead of the migrated process, and "
        "resource usage is counted on one node only",
    ),
    Feature("pids", "ps shows the cluster's helper processes"),
)


OF_DKMS = frozenset({"gfs2", "dlm", "device"})


@functools.cache
def identify_kernel() -> Kernel:
    """Return the running kernel. For an older release, the first call blocks for a moment."""
    with contextlib.suppress(OSError):
        syscall(_SYS_PRCTL, uapi.PR_GET_VERSION, 0, 0, 0, 0)
        return Kernel(frozenset(feature.name for feature in (*ALL, QUIET)), {}, {})
    if os.uname().release.endswith("-ssi"):
        found = unversioned.find_features(unversioned.KERNELS, _KALLSYMS.read_text())
        return Kernel(found, unversioned.NUMBERS, unversioned.OPCODES)
    if not _MODULES_VERSION.exists():
        return Kernel(frozenset(), {}, {})
    if _MODULES_VERSION.read_text().strip() == unversioned.MODULES_VERSION:
        return Kernel(unversioned.find_features(unversioned.MODULES, _KALLSYMS.read_text()), {}, {})
    return Kernel(OF_DKMS, {}, {})


def kernel_number(number: int) -> int:
    """Return what the running kernel expects for a number that `unversioned.NUMBERS` lists."""
    return identify_kernel().numbers.get(number, number)


def log_missing() -> None:
    """Log each missing feature."""
    for feature in ALL:
        if not feature:
            logger.warning(
                "this kernel lacks the feature '%s', so %s", feature.name, feature.without
            )
