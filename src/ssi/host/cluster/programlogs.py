# SPDX-License-Identifier: GPL-2.0-or-later
"""Stores the lines that a test's programs log in the nodes, with the host's time of their arrival.

Each line of the file has the time, the path of the node's file, and the text.
"""

from __future__ import annotations

import contextlib
import re
from datetime import datetime
from pathlib import Path

from ssi.common.hostmessages import ProgramLog
from ssi.common.logfile import append, older
from ssi.common.logline import render_time, split_text
from ssi.common.wire import Value
from ssi.host.cluster.date import read_date_us
from ssi.host.cluster.history import LIMIT

BOOT = "boot"
"""The path of the line with which each boot of the node begins."""


class ProgramLine(Value):
    """A line of a program's log file."""

    time_us: int
    path: str
    text: str


def append_lines(file: Path, log: ProgramLog) -> None:
    """Append the lines of a node's message to its file."""
    lines = split_text(log.data.decode(errors="backslashreplace")) if log.data else []
    if log.skipped:
        lines[:1] = [f"[{log.skipped} bytes were left out] {''.join(lines[:1])}"]
    prefix = f"{render_time(read_date_us())} {split_text(log.path)[0]}: "
    with contextlib.suppress(OSError):  # a full disk must not stop the cluster
        append(file, "".join(f"{prefix}{line}\n" for line in lines), LIMIT)


def mark_boot(file: Path) -> None:
    """Note that the following lines are from a new boot."""
    append_lines(file, ProgramLog(BOOT, 0, b"the node boots"))


def read_boots(file: Path) -> list[list[ProgramLine]]:
    """Return the stored lines of each boot. There is at least one list, which may be empty."""
    boots: list[list[ProgramLine]] = []
    for path in filter(Path.exists, (older(file), file)):
        for time, source, text in re.findall(
            r"(?m)^(\d{4}-[\d-]{5}T[\d:.]{15}Z) (.*?): (.*)$", path.read_text(errors="replace")
        ):
            if source == BOOT or not boots:
                boots.append([])
            if source != BOOT:
                time_us = round(datetime.fromisoformat(time).timestamp() * 1e6)
                boots[-1].append(ProgramLine(time_us, source, text))
    return boots or [[]]
