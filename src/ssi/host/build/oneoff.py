# SPDX-License-Identifier: GPL-2.0-or-later
"""Boots a kernel without a network, for a step of a build or for work on a stopped cluster.

Inside that kernel we are root, so the job needs no privilege and no namespace on the host. Its init
program reports by writing lines that begin with PREFIX to $SSI_REPORTS.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from ssi.host.blocking import run_blocking
from ssi.host.build.plan import held_locks
from ssi.host.drivers import DEFAULT, make_driver, match_driver
from ssi.host.nodes.choice import DriverChoice
from ssi.host.nodes.specs import Boot, BootPlace
from ssi.host.paths import is_plain

PREFIX = "ssi-install: "
DONE = "installed"
TAIL_LINES = 15
SHORT = 60
"""The maximum length of the sockets' directory; a socket's path is limited to 107 bytes."""


class Reports:
    """Collects the init program's reports. The step has succeeded only if that program says so."""

    def __init__(self, on_phase: Callable[[str], None]) -> None:
        self._on_phase = on_phase
        self.done = False
        self.trouble = ""

    def take(self, line: str) -> None:
        """Record a line from the init program."""
        if line == f"{PREFIX}{DONE}":
            self.done = True
        elif line.startswith(f"{PREFIX}failed: "):
            self.trouble = line.removeprefix(PREFIX)
        elif line.startswith(PREFIX):
            self._on_phase(line.removeprefix(PREFIX))


def run_kernel(
    boot: Boot, log: Path, held: Sequence[int], on_report: Callable[[str], None] = lambda _: None
) -> str:
    """Run the kernel until it exits; return the failure of the kernel itself, or an empty string.

    The console goes to `log`, and the kernel keeps the descriptors `held` open.
    """
    driver = make_driver(
        DriverChoice((match_driver(boot.kernel) or DEFAULT).name, boot.accelerator)
    )
    deadline_s = boot.deadline_s and boot.deadline_s * driver.features.slowness

    async def run(directory: Path) -> str:
        try:
            async with asyncio.timeout(deadline_s):
                panic = await driver.run_once(boot, BootPlace(directory, log, held), on_report)
        except TimeoutError:
            return f"the kernel was not ready within {deadline_s:.0f} s"
        return panic and f"the kernel stopped: {panic}"

    base = tempfile.gettempdir()
    fits = is_plain(base) and len(base) < SHORT
    with tempfile.TemporaryDirectory(
        prefix="ssi-install-", dir=base if fits else "/tmp", ignore_cleanup_errors=True
    ) as directory:
        return run_blocking(run(Path(directory)))


def boot_once(boot: Boot, log: Path, on_phase: Callable[[str], None]) -> str:
    """Run a step of a build; return why it has failed, or an empty string.

    The console goes to `log`, and `on_phase` gets each other report.
    """
    reports = Reports(on_phase)
    trouble = run_kernel(boot, log, held_locks.get(), reports.take)
    if reports.done:
        return ""
    return reports.trouble or trouble or "the kernel exited without a message"


def render_tail(log: Path) -> str:
    """Return the console's last lines, to be appended to a message."""
    lines = log.read_text(errors="replace").splitlines()
    # The kernel's own lines about the exit of its init program would hide the cause.
    ends = [number for number, line in enumerate(lines) if line.startswith("failed: ")]
    shown = lines[: ends[-1]] if ends else lines
    return "".join(f"\n  {line.rstrip()}" for line in shown[-TAIL_LINES:])
