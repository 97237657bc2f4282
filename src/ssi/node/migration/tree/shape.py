# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects relations among a process tree's members that prevent its migration."""

from __future__ import annotations

import os
from collections.abc import Iterator

from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.jobcontrol import parent_of, session_of
from ssi.node.process.local.remedies import Obstacle, Remedy
from ssi.node.process.table.location import Locator


def find_absent(processes: ProcessSet, locator: Locator) -> Iterator[Obstacle]:
    """Yield each member for which this node has only a ghost or a proxy."""
    for pid in processes.list_descendants():
        if locator.only_holds_pid(pid):
            yield Obstacle(
                f"its descendant {pid} runs on node{locator.find(pid)}", Remedy.JOIN_PARENT
            )


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield what a descendant could not inherit when CRIU forks it; raises OSError."""
    if len({os.readlink(f"/proc/{one}/ns/time") for one in (pid, processes.first)}) > 1:
        yield Obstacle(
            "the process is in a different time namespace than the top of the process tree, "
            "because one of them has migrated alone"
        )
    if session_of(pid) not in {0, pid, session_of(parent_of(pid))}:
        yield Obstacle("the process is neither in its parent's session nor a session leader")
