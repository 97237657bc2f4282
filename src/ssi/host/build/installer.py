# SPDX-License-Identifier: GPL-2.0-or-later
"""The installer: a kernel that fills a root image, or upgrades our own files on a root disk.

It unpacks tar archives with their UIDs, devices and capabilities, and needs no privileges on the
host.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.hostmessages import PROTOCOL_VERSION
from ssi.common.wire import Value
from ssi.host.build.oneoff import boot_once, render_tail
from ssi.host.build.plan import full_disk, read_record
from ssi.host.nodes.choice import AUTO
from ssi.host.nodes.specs import Boot, Disk

DEADLINE_S = 300.0
MEMORY_MIB = 512
SLOWEST = 1 << 20
"""The lowest expected rate in bytes per second; a large userland gets a later deadline."""
JOURNALS, JOURNAL_MIB = 16, 8
STAMP = 32 << 10
"""The offset on a root disk of the digest of our own files. GFS2 begins after it."""
PROTOCOL_STAMP = STAMP + 64
"""The offset of their PROTOCOL_VERSION."""
_PROTOCOL = PROTOCOL_VERSION.to_bytes(4, "little")


class Installation(Value):
    """The installer's input files and target disk."""

    kernel: Path
    ramdisk: Path
    disk: Path
    software: Path
    """A tar with our own files."""
    userland: Path | None = None
    """A tar with the distribution's files. None to upgrade only our files on an existing disk."""
    accelerator: str = AUTO


def describe_boot(spec: Installation) -> Boot:
    """Return the installer's kernel and its files. The tars are attached as read-only disks."""
    disks = [Disk(spec.disk), Disk(spec.software, is_read_only=True)]
    extra = []
    if spec.userland:
        disks.append(Disk(spec.userland, is_read_only=True))
        extra = ["ssi.table=ssi:root", f"ssi.journals={JOURNALS}", f"ssi.journal_mib={JOURNAL_MIB}"]
    deadline_s = DEADLINE_S + (spec.userland or spec.software).stat().st_size / SLOWEST
    return Boot(
        spec.kernel,
        spec.ramdisk,
        "/sbin/install-root",
        disks,
        MEMORY_MIB,
        deadline_s,
        extra,
        accelerator=spec.accelerator,
    )


def _name_version(software: Path) -> bytes:
    record = read_record(software)
    return record[1].encode() if record else b""


def _stamp(disk: Path, version: bytes, protocol: bytes) -> None:
    with disk.open("r+b") as file:
        os.pwrite(file.fileno(), version.ljust(64, b"\0"), STAMP)
        os.pwrite(file.fileno(), protocol.ljust(len(_PROTOCOL), b"\0"), PROTOCOL_STAMP)


def has_software(disk: Path, software: Path) -> bool:
    """Return whether `software` is the tar that the installer last unpacked into `disk`."""
    with disk.open("rb") as file:
        return os.pread(file.fileno(), 64, STAMP) == _name_version(software)


def has_protocol(disk: Path) -> bool:
    """Return whether our programs on `disk` have this version's protocols; False if unreadable."""
    try:
        with disk.open("rb") as file:
            return os.pread(file.fileno(), len(_PROTOCOL), PROTOCOL_STAMP) == _PROTOCOL
    except OSError:
        return False


def install(spec: Installation, log: Path, on_phase: Callable[[str], None]) -> None:
    """Fill or upgrade `spec.disk`; a BuildError includes the end of the console's output.

    `on_phase` is called at the start of each phase.
    """
    version = _name_version(spec.software)
    _stamp(spec.disk, b"", b"")
    if not (trouble := boot_once(describe_boot(spec), log, on_phase)):
        _stamp(spec.disk, version, _PROTOCOL)
        return
    if shutil.disk_usage(spec.disk.parent).free < 1 << 20:
        raise full_disk(spec.disk.parent)
    if b"No space left on device" in log.read_bytes():
        remedy = "give a larger --size" if spec.userland else "enlarge it with `ssi root grow`"
        raise BuildError(f"the root file system is full: {trouble}", hint=remedy)
    what = "installed" if spec.userland else "updated"
    raise BuildError(
        f"the root file system could not be {what}: {trouble}{render_tail(log)}",
        hint=f"the installer's console output is in {log}",
    )
