# SPDX-License-Identifier: GPL-2.0-or-later
"""What a user can do about a process that cannot migrate.

The check that finds a problem also chooses the remedy. It yields an `Obstacle`, or raises an error
with the remedy as its hint. docs/reference/limits/migration.md explains the remedies at length.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from ssi.common.errors import SsiError


class Remedy(enum.StrEnum):
    """The advice that follows the reason for a refused migration."""

    MOVE_TREE = "try `--tree` on a common ancestor"
    JOIN_PARENT = "first migrate it to the node of its parent"
    REBIND = "bind the socket to the wildcard address or to a cluster address"
    DISCONNECT = "close that connection first"
    LEAVE_SANDBOX = "start the program on the other node instead, or run it without the sandbox"
    DETACH_DEBUGGER = "detach the debugger first"
    RESUME = "run `ssi fault resume NODE` on the host"

    WAIT = "try again later"
    AWAIT_UNLOCK = "try again when the process has released the lock"
    AWAIT_CLOSE = "try again when the process has closed it"
    AWAIT_UNWATCH = "try again when the process has removed that watch"
    AWAIT_CHDIR = "try again when the process has left that directory"
    AWAIT_UNMAP = "try again when the process has unmapped it"
    AWAIT_DETACH = "try again when the process has detached it"
    AWAIT_SEMAPHORES = "try again when it has released the semaphores"
    AWAIT_PIDFD = "try again when that process has closed the pidfd"

    OTHER_NODE = "choose another node"
    UNCORDON = "choose another node, or run `cluster uncordon NODE`"
    RAISE_LIMIT = "raise it there, or choose another node"


class Obstacle(NamedTuple):
    """A reason why a process cannot migrate. A checkpoint reports the reason alone."""

    reason: str
    """Includes any advice that applies to checkpoints too."""
    remedy: Remedy | None = None

    def __str__(self) -> str:
        return f"{self.reason} ({self.remedy})" if self.remedy else self.reason

    def after(self, words: str) -> Obstacle:
        """Return the obstacle with `words` at the beginning of its reason."""
        return Obstacle(f"{words} {self.reason}", self.remedy)

    @classmethod
    def of(cls, error: SsiError) -> Obstacle:
        """Return the obstacle that an error of any node reports, without an unrelated hint."""
        return cls(str(error), next((one for one in Remedy if one == error.hint), None))
