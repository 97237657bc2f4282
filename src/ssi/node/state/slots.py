# SPDX-License-Identifier: GPL-2.0-or-later
"""The slots of keepalive: one for each instance of a registered program.

A slot is held by the node that runs its program, from before the start until after the end. Each
run has a number of its own, so what is said of a former one changes nothing.
"""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Callable, Iterable

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural
from ssi.node.state.view import View

MAX_SLOTS = 200
"""All of them, with their programs, are in one message of corosync."""

UNKNOWN = -1
"""The status of a process that was nobody's child."""


class Mode(enum.StrEnum):
    """What keepalive does as a whole."""

    ON = "on"
    QUIESCED = "quiesced"
    """Programs go on, and none is started, until the cluster starts the next time."""
    OFF = "off"
    """The same, also after that."""


class SlotState(enum.StrEnum):
    """What is so with an instance."""

    START = "start"
    """It waits for a node, or is being started there."""
    OK = "ok"
    DAEMONIZE = "daemonize"
    """Its first process has ended well and left others; one of them is what runs now."""
    DEAD = "dead"
    """It has ended, and is to run again."""
    RESPAWN = "respawn"
    SHUTDOWN = "shutdown"
    """It is being ended, and is to run again."""
    ENDING = "ending"
    """It is being ended, and stays down."""
    LEAVING = "leaving"
    """It is being ended, and is registered no more."""
    DOWN = "down"
    """It stays so until somebody clears it."""


ENDS = frozenset({SlotState.SHUTDOWN, SlotState.ENDING, SlotState.LEAVING})
_HELD = frozenset(SlotState) - {SlotState.DOWN}


@dataclasses.dataclass(frozen=True, slots=True)
class Slot:
    """An instance of a program."""

    number: Natural = 0
    program: str = ""
    """The registration's name."""
    state: SlotState = SlotState.START
    run: Natural = 0
    node: Natural = 0
    """Where it runs, or ran last."""
    boot: str = ""
    """That life of the node; empty while nobody holds the slot."""
    pid: Natural = 0
    begun: Natural = 0
    """When that process began, in its node's ticks: with the PID it names one process."""
    errors: Natural = 0
    """Within the probation period that began at `first_died`."""
    started: float = 0.0
    first_died: float = 0.0
    last_died: float = 0.0
    wait_until: float = 0.0
    """It is not started before; all these are Unix times in seconds."""
    rejected: tuple[NodeNumber, ...] = ()
    """Nodes that it would not run on."""

    def is_held(self, view: View) -> bool:
        """Tell whether a node that lives has it."""
        held = self.boot and self.node in view.alive and view.boot_of(self.node) == self.boot
        return bool(held)

    def state_in(self, view: View) -> SlotState:
        """Return what it is, now that its node may be dead."""
        if self.boot and not self.is_held(view) and self.state in _HELD:
            return SlotState.DEAD
        return self.state


def find_slots(slots: Iterable[Slot], wanted: Callable[[Slot], bool]) -> list[int]:
    """Return the numbers of those that are wanted."""
    return [slot.number for slot in slots if wanted(slot)]
