# SPDX-License-Identifier: GPL-2.0-or-later
"""Fills a root's disk, or renews our own files in it: a UML kernel, alone, unpacks tars there.

The installer gets uids, devices and capabilities right without root's rights on the host.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.blocking import run_blocking
from ssi.host.build.plan import full_disk, held_locks, read_record
from ssi.host.paths import is_plain
from ssi.host.uml.cmdline import KernelSpec, kernel_argv
from ssi.host.uml.links import PlainLinks
from ssi.host.uml.notify import Notification, NotificationKind, NotifySocket
from ssi.host.uml.process import UmlProcess

DEADLINE_S = 300.0
TAIL_LINES = 15
SHORT = 60
PREFIX = "ssi-install: "
DONE = "installed"
SLOWEST = 1 << 20
"""Bytes a second: the time for a large userland adds to the deadline."""
JOURNALS, JOURNAL_MIB = 16, 8
STAMP = 32 << 10
"""The place in a root's disk that names the version of our own files. GFS2 begins behind it."""


class Installation(Value):
    """The installer's input files and target disk."""

    kernel: Path
    ramdisk: Path
    disk: Path
    software: Path
    """A tar with our own files."""
    userland: Path | None = None
    """A tar with the distribution's files. None for a disk in use: only our files are renewed."""


def installer_argv(spec: Installation, directory: Path) -> list[str]:
    """Return the command that runs the installer, with its sockets in `directory`."""
    making = [
        f"ubd2r={spec.userland}",
        "ssi.table=ssi:root",
        f"ssi.journals={JOURNALS}",
        f"ssi.journal_mib={JOURNAL_MIB}",
    ]
    kernel = KernelSpec(
        kernel=spec.kernel,
        memory_mib=512,
        umid="install",
        uml_dir=directory,
        boot=[
            f"initrd={spec.ramdisk}",
            "rdinit=/sbin/install-root",
            f"ubd0={spec.disk}",
            # r: tars are disks that are only read.
            f"ubd1r={spec.software}",
        ],
        notify=directory / "notify",
        extra=making if spec.userland else (),
    )
    return kernel_argv(kernel)


class InstallerReports:
    """The installer's reports so far; only the installer's own report counts as success."""

    def __init__(self, on_phase: Callable[[str], None]) -> None:
        self._on_phase = on_phase
        self.done = False
        self.trouble = ""

    def take(self, notification: Notification) -> None:
        """Record a notification from the installer's kernel."""
        if notification.kind in {NotificationKind.PANIC, NotificationKind.HANG}:
            self.trouble = self.trouble or f"the installer's kernel stopped: {notification.text}"
        elif notification.text == f"{PREFIX}{DONE}":
            self.done = True
        elif notification.text.startswith(f"{PREFIX}failed: "):
            self.trouble = notification.text.removeprefix(PREFIX)
        elif notification.text.startswith(PREFIX):
            self._on_phase(notification.text.removeprefix(PREFIX))


async def _run(spec: Installation, directory: Path, log: Path, outcome: InstallerReports) -> str:
    """Run the installer; return the failure of the process itself, or an empty string."""
    deadline_s = DEADLINE_S + (spec.userland or spec.software).stat().st_size / SLOWEST
    notify = NotifySocket(directory / "notify")
    notify.on_notification = outcome.take
    with (
        contextlib.closing(notify),
        log.open("wb") as file,
        PlainLinks(directory / "file") as links,
    ):
        spec = Installation(
            spec.kernel,
            links.name(spec.ramdisk, "ramdisk"),
            links.name(spec.disk, "disk"),
            links.name(spec.software, "software"),
            links.name(spec.userland, "userland") if spec.userland else None,
        )
        process = await UmlProcess.start(
            installer_argv(spec, directory), pass_fds=held_locks.get(), log=file
        )
        try:
            async with asyncio.timeout(deadline_s):
                await process.wait()
        except TimeoutError:
            return f"the installer was not ready within {deadline_s:.0f} s"
        finally:
            await process.kill()
        # The installer's last notifications may still be in the socket.
        await asyncio.sleep(0)
    return ""


def _name_version(software: Path) -> bytes:
    record = read_record(software)
    return record[1].encode() if record else b""


def _stamp(disk: Path, version: bytes) -> None:
    with disk.open("r+b") as file:
        os.pwrite(file.fileno(), version.ljust(64, b"\0"), STAMP)


def has_software(disk: Path, software: Path) -> bool:
    """Return whether the installer has last put the tar `software` into `disk`."""
    with disk.open("rb") as file:
        return os.pread(file.fileno(), 64, STAMP) == _name_version(software)


def install(spec: Installation, log: Path, on_phase: Callable[[str], None]) -> None:
    """Fill or renew `spec.disk`; a BuildError has the end of the console's output.

    `on_phase` is told each phase that begins.
    """
    # In a short path: the sockets' names have 107 bytes.
    base = tempfile.gettempdir()
    fits = is_plain(base) and len(base) < SHORT
    outcome, version = InstallerReports(on_phase), _name_version(spec.software)
    _stamp(spec.disk, b"")
    with tempfile.TemporaryDirectory(
        prefix="ssi-install-", dir=base if fits else "/tmp", ignore_cleanup_errors=True
    ) as directory:
        trouble = run_blocking(_run(spec, Path(directory), log, outcome))
    if outcome.done:
        _stamp(spec.disk, version)
        return
    if shutil.disk_usage(spec.disk.parent).free < 1 << 20:
        raise full_disk(spec.disk.parent)
    trouble = outcome.trouble or trouble or "the installer ended without a word"
    if b"No space left on device" in log.read_bytes():
        remedy = "give a larger --size" if spec.userland else "enlarge it by `ssi root grow`"
        raise BuildError(f"the root is full: {trouble}", hint=remedy)
    what = "installed" if spec.userland else "renewed"
    lines = log.read_text(errors="replace").splitlines()[-TAIL_LINES:]
    tail = "".join(f"\n  {line.rstrip()}" for line in lines)
    raise BuildError(
        f"the root could not be {what}: {trouble}{tail}",
        hint=f"the installer's console is in {log}",
    )
