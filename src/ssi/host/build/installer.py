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
from ssi.host.build.plan import full_disk
from ssi.host.paths import is_plain
from ssi.host.uml.links import Links
from ssi.host.uml.notify import Kind, Notification, NotifySocket
from ssi.host.uml.process import UmlProcess, become_subreaper

DEADLINE_S = 300.0
TAIL_LINES = 15
SHORT = 60
PREFIX = "ssi-install: "
DONE = "installed"


class Installation(Value):
    """The installer's input files and target disk."""

    kernel: Path
    ramdisk: Path
    disk: Path
    software: Path
    """A tar with our own files."""
    userland: Path | None = None
    """A tar with the distribution's files. None for a disk in use: only our files are renewed."""


def installer_argv(wishes: Installation, directory: Path) -> list[str]:
    """Return the command that runs the installer, with its sockets in `directory`."""
    making = [
        f"ubd2r={wishes.userland}", "ssi.table=ssi:root", "ssi.journals=16", "ssi.journal_mib=8",
    ]  # fmt: skip
    return [
        os.fspath(wishes.kernel),
        "mem=256M",
        "umid=install", f"uml_dir={directory}",
        f"initrd={wishes.ramdisk}", "rdinit=/sbin/install-root",
        f"ubd0={wishes.disk}",
        # r: tars are disks that are only read.
        f"ubd1r={wishes.software}",
        "con=null", "con0=null,fd:1", "ssl=null",
        f"mconsole=notify:{directory}/notify",
        "seccomp=on", "panic=-1", "noreboot", "quiet",
        *(making if wishes.userland else ()),
    ]  # fmt: skip


class Outcome:
    """The installer's reports so far; only the installer's own report counts as success."""

    def __init__(self, hear: Callable[[str], None]) -> None:
        self._hear = hear
        self.done = False
        self.trouble = ""

    def take(self, notification: Notification) -> None:
        """Record a notification from the installer's kernel."""
        if notification.kind in {Kind.PANIC, Kind.HANG}:
            self.trouble = self.trouble or f"the installer's kernel stopped: {notification.text}"
        elif notification.text == f"{PREFIX}{DONE}":
            self.done = True
        elif notification.text.startswith(f"{PREFIX}failed: "):
            self.trouble = notification.text.removeprefix(PREFIX)
        elif notification.text.startswith(PREFIX):
            self._hear(notification.text.removeprefix(PREFIX))


async def _run(wishes: Installation, directory: Path, log: Path, outcome: Outcome) -> str:
    """Run the installer; return the failure of the process itself, or an empty string."""
    become_subreaper()
    notify = NotifySocket(directory / "notify")
    notify.on_notification = outcome.take
    with contextlib.closing(notify), log.open("wb") as file, Links(directory / "file") as links:
        wishes = Installation(
            wishes.kernel, links.name(wishes.ramdisk, "ramdisk"), links.name(wishes.disk, "disk"),
            links.name(wishes.software, "software"),
            links.name(wishes.userland, "userland") if wishes.userland else None,
        )  # fmt: skip
        process = await UmlProcess.start(installer_argv(wishes, directory), pass_fds=(), log=file)
        try:
            async with asyncio.timeout(DEADLINE_S):
                await process.wait()
        except TimeoutError:
            return f"the installer was not ready within {DEADLINE_S:.0f} s"
        finally:
            await process.kill()
        # The installer's last notifications may still be in the socket.
        await asyncio.sleep(0)
    return ""


def install(wishes: Installation, log: Path, hear: Callable[[str], None]) -> None:
    """Fill or renew `wishes.disk`; a BuildError has the end of the console's output.

    `hear` is told each phase that begins.
    """
    # In a short path: the sockets' names have 107 bytes.
    base = tempfile.gettempdir()
    fits = is_plain(base) and len(base) < SHORT
    outcome = Outcome(hear)
    with tempfile.TemporaryDirectory(
        prefix="ssi-install-", dir=base if fits else "/tmp", ignore_cleanup_errors=True
    ) as directory:
        trouble = asyncio.run(_run(wishes, Path(directory), log, outcome))
    if outcome.done:
        return
    if shutil.disk_usage(wishes.disk.parent).free < 1 << 20:
        raise full_disk(wishes.disk.parent)
    trouble = outcome.trouble or trouble or "the installer ended without a word"
    what = "installed" if wishes.userland else "renewed"
    lines = log.read_text(errors="replace").splitlines()[-TAIL_LINES:]
    tail = "".join(f"\n  {line.rstrip()}" for line in lines)
    raise BuildError(
        f"the root could not be {what}: {trouble}{tail}",
        hint=f"the installer's console is in {log}",
    )
