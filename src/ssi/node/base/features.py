# SPDX-License-Identifier: GPL-2.0-or-later
"""The features of this node's kernel. A stock kernel lacks most; ssid looks for each by itself."""

from __future__ import annotations

import functools
import logging
import os
import re
from collections.abc import Callable
from pathlib import Path

from ssi.common.wire import Value
from ssi.node.base.libc import syscall
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.usage import read_total

logger = logging.getLogger(__name__)

_SYS_FSOPEN = 430
_SYS_FSCONFIG = 431
_FSOPEN_CLOEXEC = 1
_FSCONFIG_SET_STRING = 1


class Feature(Value):
    """A feature is true if this kernel has the feature."""

    name: str
    probe: Callable[[], bool]
    without: str

    def __bool__(self) -> bool:
        return _probe(self)


@functools.cache
def _probe(feature: Feature) -> bool:
    return feature.probe()


def _option(system: str, key: str, value: str) -> Callable[[], bool]:
    def is_accepted() -> bool:
        try:
            with closing_fd(syscall(_SYS_FSOPEN, system.encode(), _FSOPEN_CLOEXEC)) as fd:
                # A file system without the new mount interface accepts any option here.
                return not _is_taken(fd, "no-such-option", "") and _is_taken(fd, key, value)
        except OSError:
            return False

    return is_accepted


def _is_taken(fd: int, key: str, value: str) -> bool:
    try:
        syscall(_SYS_FSCONFIG, fd, _FSCONFIG_SET_STRING, key.encode(), value.encode(), 0)
    except OSError:
        return False
    return True


@functools.cache
def _list_functions() -> frozenset[str]:
    """Return the patches' functions; the read takes too long for ssid's loop."""
    text = Path("/proc/kallsyms").read_text()
    prefixes = "change_watch_|cuse_|exec_is_|file_hold_|gfs2_|prctl_|pty_set_|unix_re"
    return frozenset(re.findall(rf" ((?:{prefixes})\w+)", text))


def _function(name: str) -> Callable[[], bool]:
    return lambda: name in _list_functions()


def _is_fixed(module: str) -> Callable[[], bool]:
    """A fix leaves no trace: our kernel has its name, and our DKMS module has a version."""
    version = Path("/sys/module", module, "version")
    return lambda: os.uname().release.endswith("-ssi") or version.exists()


MOUNTS = Feature(
    "mounts",
    _option("fuse", "elsewhere", "/"),
    "no /devfs; a process has the /dev of its present node; /proc has links for local entries",
)
FUTEXES = Feature(
    "futexes", Path("/dev/futexes").exists, "a semaphore wakes another node's process a second late"
)
NOTICES = Feature("notices", Path("/dev/notices").exists, "inotify_init fails with ENOSYS")
IPC = Feature("ipc", Path("/dev/segments").exists, "shmget, semget and msgget fail with ENOSYS")
FIFOS = Feature(
    "fifos", _function("cuse_fifo_open"), "open fails with EREMOTE while another node has the FIFO"
)
LOCALHOST = Feature(
    "localhost", Path("/dev/localhost").exists, "127.0.0.1 and /run lead only to the node's servers"
)
ONE_DEVICE = Feature("device", _option("gfs2", "st_dev", "0"), "the root's st_dev differs by node")
RUN = Feature(
    "run", Path("/sys/module/kernel/parameters/run_inode").exists, "the node has a /run of its own"
)
PIPES = Feature("pipes", _function("cuse_pipe_getattr"), "another node's pipe looks like a device")
SUBSTITUTES = Feature(
    "substitutes",
    _function("prctl_substitute"),
    "a command from another node may get another parent and session",
)
REBIND = Feature("rebind", _function("unix_rebind"), "a family with a Unix server cannot move")
ROOM = Feature("room", _function("pty_set_room"), "a family with a full terminal cannot move")
NAMES = Feature(
    "names",
    Path("/sys/module/kernel/parameters/lineage_names").exists,
    "a service sees the host name of its present node",
)
GATES = Feature(
    "gates", Path("/dev/gates").exists, "a family that moves may miss a signal or a Unix client"
)
ORIGINS = Feature(
    "origins",
    _function("prctl_shown"),
    "a move changes the start time, and the parent of an orphan",
)
TRUSTED = Feature(
    "trusted", _function("exec_is_trusted"), "a process with no_new_privs cannot move home"
)
SECUREBITS = Feature(
    "securebits",
    lambda: "Securebits" in read_status(os.getpid()),
    "a command on another node loses its securebits, except root's noroot",
)

ALL = (
    # The newest of the patches of gfs2 stands for all: an older package lacks some.
    Feature("gfs2", _function("gfs2_refresh"), "O_APPEND, fsync and MariaDB lose data"),
    Feature("dlm", _is_fixed("dlm"), "a lock request at a node's death may hang"),
    Feature("dentries", _function("gfs2_locate"), "`..` and getcwd miss another node's rename"),
    ONE_DEVICE,
    RUN,
    PIPES,
    SUBSTITUTES,
    MOUNTS,
    IPC,
    FUTEXES,
    NOTICES,
    Feature("queues", _function("cuse_mq_open"), "mq_open fails with ENOSYS"),
    FIFOS,
    Feature("sockets", _function("cuse_socket_find"), "another node's Unix socket refuses"),
    REBIND,
    ROOM,
    GATES,
    LOCALHOST,
    NAMES,
    ORIGINS,
    TRUSTED,
    SECUREBITS,
    Feature("terminals", _option("devpts", "first", "0"), "all nodes have a /dev/pts/0"),
    Feature("programs", _function("cuse_exec_elsewhere"), "no ETXTBSY for another node's program"),
    Feature("positions", _function("file_hold_pos"), "inherited files are streams on another node"),
    Feature("waits", Path("/proc/self/wait_left_ns").exists, "a move restarts a sleep"),
    Feature("changes", _function("change_watch_ask"), "a long job cannot resume after a crash"),
    Feature("transfers", Path("/proc/self/resume").exists, "a move cuts a blocked write short"),
    Feature("where", Path("/proc/self/where").exists, "a local process has no /proc/PID/goto"),
    Feature(
        "ghosts",
        lambda: bool(read_total(os.getpid())),
        "limits and tracers reach a moved process's ghost; usage counts on one node",
    ),
    Feature("pids", Path("/proc/sys/kernel/pid_first").exists, "ps shows the cluster's helpers"),
)


def list_missing() -> list[Feature]:
    """Return the features that this kernel lacks; blocks for a moment."""
    return [feature for feature in ALL if not feature]


def log_missing() -> None:
    """Name each missing feature in the log."""
    for feature in list_missing():
        logger.warning("this kernel lacks the feature %s: %s", feature.name, feature.without)
