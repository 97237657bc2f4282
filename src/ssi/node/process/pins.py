# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that are pinned to this node.

A body that `onnode -p` has begun from another node has its pin in its record.
"""

from __future__ import annotations

from pathlib import Path

from ssi.node.base.processes import start_of

DIRECTORY = Path("/run/ssi/pins")
"""A file for each PID, which the next ssid finds: the process's start, and the command."""

BY_ONNODE = "onnode -p"


def pin_process(pid: int, command: str = BY_ONNODE) -> None:
    """Have a process stay on this node, whatever program it becomes; raises OSError."""
    start_time = start_of(pid)
    DIRECTORY.mkdir(exist_ok=True)
    for path in DIRECTORY.iterdir():
        if not find_pin(int(path.name)):
            path.unlink()
    (DIRECTORY / str(pid)).write_text(f"{start_time} {command}")


def unpin_process(pid: int) -> None:
    """Let a process move again."""
    (DIRECTORY / str(pid)).unlink(missing_ok=True)


def find_pin(pid: int) -> str:
    """Return the command that has pinned a process, "" if none has."""
    try:
        start_time, _, command = (DIRECTORY / str(pid)).read_text().partition(" ")
        return command if start_time == str(start_of(pid)) else ""
    except OSError:
        return ""


def list_pinned() -> set[int]:
    """Return the PIDs of all pinned processes."""
    paths = DIRECTORY.iterdir() if DIRECTORY.exists() else ()
    return set(filter(find_pin, (int(path.name) for path in paths)))
