# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that are pinned to this node.

A body that `onnode -p` has begun from another node has its pin in `ssi.node.process.body`.
"""

from __future__ import annotations

from pathlib import Path

from ssi.node.processes import start_of

FOLDER = Path("/run/ssi/pins")
"""A file for each PID, which the next ssid finds: the process's start, and the command."""

BY_ONNODE = "onnode -p"


def pin_process(pid: int, command: str = BY_ONNODE) -> None:
    """Have a process stay on this node, whatever program it becomes; raises OSError."""
    begun = start_of(pid)
    FOLDER.mkdir(exist_ok=True)
    for path in FOLDER.iterdir():
        if not find_pin(int(path.name)):
            path.unlink()
    (FOLDER / str(pid)).write_text(f"{begun} {command}")


def unpin_process(pid: int) -> None:
    """Let a process move again."""
    (FOLDER / str(pid)).unlink(missing_ok=True)


def find_pin(pid: int) -> str:
    """Return the command that has pinned a process, "" if none has."""
    try:
        begun, _, command = (FOLDER / str(pid)).read_text().partition(" ")
        return command if begun == str(start_of(pid)) else ""
    except OSError:
        return ""


def list_pinned() -> set[int]:
    """Return the PIDs of all pinned processes."""
    paths = FOLDER.iterdir() if FOLDER.exists() else ()
    return set(filter(find_pin, (int(path.name) for path in paths)))
