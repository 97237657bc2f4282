# SPDX-License-Identifier: GPL-2.0-or-later
"""The obstacles in the relations among a family's processes."""

from __future__ import annotations

from collections.abc import Iterator

from ssi.node.process.insiders import Insiders
from ssi.node.process.jobcontrol import parent_of, session_of
from ssi.node.process.location import Locator


def find_absent(first: int, locator: Locator) -> Iterator[str]:
    """Yield each descendant for which this node has only a ghost or a stand-in."""
    for pid in locator.kernel.list_tree(first)[1:]:
        if locator.only_holds_pid(pid):
            yield f"its descendant {pid} runs on node{locator.find(pid)}"


def find_obstacles(pid: int, inside: Insiders) -> Iterator[str]:
    """Yield an obstacle if a descendant could not inherit its session: CRIU would orphan it."""
    if pid != inside.first and session_of(pid) not in {0, pid, session_of(parent_of(pid))}:
        yield "the process is not in its parent's session, and leads none"
