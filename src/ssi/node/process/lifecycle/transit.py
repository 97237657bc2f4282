# SPDX-License-Identifier: GPL-2.0-or-later
"""The phases in which a PID does not simply name a process that runs on one node."""

from __future__ import annotations

import enum
from collections.abc import Iterable

from ssi.node.process.lifecycle.body import Body, BodyPhase
from ssi.node.process.lifecycle.ghost import Ghost

UNBORN = 0
"""The PID of each starting body whose process ssid has not heard of yet."""


class Transit(enum.Flag):
    """A PID's phases on one node. A process can be back before its departure is cleared away."""

    NONE = 0
    STARTING = enum.auto()
    """`onnode` starts the command, which may run already and look like a process born here."""
    EXPECTED = enum.auto()
    """The images are coming, and may be all that is left of the process."""
    ARRIVING = enum.auto()
    """CRIU restores a body, whose process may still run on the source."""
    RETURNING = enum.auto()
    """The same at the PID's home, where the process needs no body."""
    LEAVING = enum.auto()
    """A caller waits for the process's move."""
    FROZEN = enum.auto()
    """CRIU dumps or holds a body, so a signal would be lost."""

    NEW = STARTING | ARRIVING
    RESTORING = ARRIVING | RETURNING
    COPY = RESTORING | FROZEN
    """The local process is a copy that may never run again."""


def find_transit(
    pid: int, ghost: Ghost | None, bodies: Iterable[Body], *, is_unknown: bool
) -> Transit:
    """Return the phases that a node's records show.

    `is_unknown`: the PID is foreign, and no record has it yet. Any starting body may prove to.
    """
    found = Transit.STARTING if ghost and ghost.starts else Transit.NONE
    for body in bodies:
        if body.phase is BodyPhase.STARTING and (body.pid == pid or (is_unknown and not body.pid)):
            found |= Transit.STARTING
        elif body.pid == pid and body.phase is BodyPhase.ARRIVING:
            found |= Transit.ARRIVING
        elif body.pid == pid and body.leaves:
            found |= Transit.FROZEN
    return found
