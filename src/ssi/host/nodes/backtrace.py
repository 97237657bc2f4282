# SPDX-License-Identifier: GPL-2.0-or-later
"""Resolves the backtrace of a kernel panic to source files and line numbers."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from ssi.common.wire import Value

logger = logging.getLogger(__name__)


class Frame(Value):
    """One call on a kernel's stack."""

    location: str
    """The instruction for addr2line: a hexadecimal address, or a symbol with an offset."""
    name: str
    """The function and offset as the kernel printed them; empty if it printed none."""


def name_symbols(kernel: Path) -> Path:
    """Return where our build keeps a kernel's debug information."""
    return kernel.with_name(f"{kernel.name}.debug")


def name_lines(kernel: Path) -> Path:
    """Return where our build keeps a kernel's functions and lines, without types and variables."""
    return kernel.with_name(f"{kernel.name}.lines")


def symbols_of(kernel: Path) -> Path:
    """Return the file with the best debug information for a kernel; at worst, the kernel itself."""
    return next((one for one in (name_symbols(kernel), name_lines(kernel)) if one.exists()), kernel)


def render_backtrace(frames: Sequence[Frame], kernel: Path) -> list[str]:
    """Return the functions of a stack; with their lines, if addr2line finds them."""
    with contextlib.suppress(FileNotFoundError, PermissionError, subprocess.SubprocessError):
        found = subprocess.run(
            ["addr2line", "-fipe", symbols_of(kernel)],
            input="".join(f"{frame.location}\n" for frame in frames),
            text=True,
            capture_output=True,
            check=True,
            timeout=30,
        ).stdout
        if ".c:" in found:
            return re.sub(r"\S*/tree/(\./)?| \(discriminator \d+\)", "", found).splitlines()
    return [frame.name for frame in frames if frame.name]


async def log_backtrace(node: int, frames: Sequence[Frame], kernel: Path) -> None:
    """Keep a panic's backtrace in the supervisor's log; the next boot has a new console log."""
    for line in await asyncio.to_thread(render_backtrace, frames, kernel):
        logger.info("node%d's panic: %s", node, line)
