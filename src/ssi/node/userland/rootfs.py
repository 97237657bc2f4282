# SPDX-License-Identifier: GPL-2.0-or-later
"""How ssid uses the root file system, which this node either shares or has to itself."""

from __future__ import annotations

import abc
import os
from pathlib import Path

from ssi.node.base.libc import syscall
from ssi.node.base.settings import IS_STANDALONE
from ssi.node.base.smallfiles import closing_fd, read_record
from ssi.node.base.waiting import by_own_thread
from ssi.node.userland.root import GFS2, SYSROOT

RootUsage = tuple[int, int, bool]
"""The free and the total KiB, and whether the file system is in recovery."""

UNMOUNTED: RootUsage = 0, 0, False

_SYS_SYNCFS = 306  # x86-64


class RootFileSystem(abc.ABC):
    """The root file system of this node."""

    is_shared: bool
    """Whether other nodes mount it, and so may take over this node's units."""
    unit_records: Path
    """The directory of the user environment in which a unit leaves records for its next run."""

    @abc.abstractmethod
    def hand_on_file(self, fd: int) -> None:
        """Let the other nodes find a file's changes even if this node is lost."""

    @abc.abstractmethod
    async def hand_on_all(self) -> None:
        """Let the other nodes find all changes even if this node is lost; raises OSError."""

    @abc.abstractmethod
    def read_usage(self) -> RootUsage:
        """Return the usage without taking a lock; raises OSError."""


class _Shared(RootFileSystem):
    """The GFS2 file system of a single system image."""

    is_shared = True
    unit_records = Path("/var/lib/ssi/units")

    def hand_on_file(self, fd: int) -> None:
        os.fsync(fd)

    async def hand_on_all(self) -> None:
        await by_own_thread(_sync)

    def read_usage(self) -> RootUsage:
        blocks = [read_record(os.fspath(path)) for path in GFS2.glob("*/lock_module/block")]
        return (*_measure_kib(), "1\n" in blocks) if blocks else UNMOUNTED


class _Own(RootFileSystem):
    """The overlayfs of a standalone node.

    ssid never syncs it: a sync would save the writes that a tested program has failed to sync.
    """

    is_shared = False
    unit_records = Path("/run/systemd/records")

    def hand_on_file(self, fd: int) -> None:
        """Do nothing, because no other node reads the file."""

    async def hand_on_all(self) -> None:
        """Do nothing, because no other node reads the changes."""

    def read_usage(self) -> RootUsage:
        return *_measure_kib(), False


def _sync() -> None:
    with closing_fd(os.open(SYSROOT, os.O_RDONLY | os.O_CLOEXEC)) as fd:
        syscall(_SYS_SYNCFS, fd)


def _measure_kib() -> tuple[int, int]:
    disk = os.statvfs(SYSROOT)
    kib = disk.f_frsize >> 10
    return disk.f_bavail * kib, disk.f_blocks * kib


ROOT_FS: RootFileSystem = _Own() if IS_STANDALONE else _Shared()
