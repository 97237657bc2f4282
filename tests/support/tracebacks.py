# SPDX-License-Identifier: GPL-2.0-or-later
"""Errors that a daemon or a kernel has met and only its log tells of: they fail the test."""

from __future__ import annotations

from pathlib import Path

from ssi.common.logfile import Tail
from ssi.common.logline import parse_line
from support.debugkernel import IS_DEBUG_KERNEL

BEGINS = "Traceback (most recent call last):"
KERNEL_BUG = ("BUG: ", "WARNING: ") if IS_DEBUG_KERNEL else "BUG: "
"""A kernel goes on after some of these reports, and may hang much later. lockdep only warns."""
SKIPPED_JOURNAL = "recover_slot jid -"
"""GFS2 goes on without the replay of a failed node's journal, and the damage shows later."""
MOST = 60
"""Lines of one that are shown."""


class Tracebacks:
    """Reads the new lines in the logs of a cluster's nodes and supervisor."""

    def __init__(self, logs: Path) -> None:
        self._logs = logs
        self._tails: dict[Path, Tail] = {}

    def read(self) -> list[str]:
        """Return the tracebacks that were logged since the last call."""
        found = []
        for path in sorted(self._logs.glob("*.log")):
            if path not in self._tails:
                self._tails[path] = Tail(path)
            new = self._tails[path].read_lines()
            lines = [line for text in new if (line := parse_line(text))]
            for index, line in enumerate(lines):
                is_kernel_bug = line.source == "kernel" and (
                    line.text.startswith(KERNEL_BUG) or SKIPPED_JOURNAL in line.text
                )
                if line.text.endswith(BEGINS) or is_kernel_bug:
                    # The line before says what the daemon was doing.
                    part = lines[max(0, index - 1) : index + MOST]
                    found.append("\n".join(f"{path.name}: {one.text}" for one in part))
        return found

    def read_unexpected(self, node: int, error: str) -> list[str]:
        """Return what `read` returns, except for the tracebacks of `node` that contain `error`."""
        return [
            text
            for text in self.read()
            if not (text.startswith(f"node{node}.log: ") and BEGINS in text and error in text)
        ]

    def close(self) -> None:
        """Close the logs."""
        for tail in self._tails.values():
            tail.close()
