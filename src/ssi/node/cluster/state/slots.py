# SPDX-License-Identifier: GPL-2.0-or-later
"""The slots of keepalive: one for each instance of a registered program.

The node that runs a slot's program holds the slot, from before the start until after the end. Each
run has a number of its own, so an operation about a former run changes nothing.
"""

from __future__ import annotations

import enum

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.cluster.state.view import View

MAX_SLOTS = 200
"""All slots, with their programs, must fit one message of corosync."""

UNKNOWN = -1
"""The status of a process that was not the launcher's child."""


class Mode(enum.StrEnum):
    """The mode of keepalive as a whole."""

    ON = "on"
    QUIESCED = "quiesced"
    """Programs continue, and none is started, until the cluster starts the next time."""
    OFF = "off"
    """As QUIESCED, but the mode lasts beyond the cluster's next start."""


class SlotState(enum.StrEnum):
    """The state of an instance."""

    START = "start"
    """The program waits for a node, or is being started there."""
    OK = "ok"
    DAEMONIZE = "daemonize"
    """The first process has exited with status 0; one of its descendants is the program now."""
    DEAD = "dead"
    """The program has ended, and is to run again."""
    RESPAWN = "respawn"
    SHUTDOWN = "shutdown"
    """The program is being stopped, and is to run again."""
    ENDING = "ending"
    """The program is being stopped, and stays down."""
    LEAVING = "leaving"
    """The program is being stopped, and is deregistered."""
    DOWN = "down"
    """The program stays down until an administrator clears the slot."""


ENDS = frozenset({SlotState.SHUTDOWN, SlotState.ENDING, SlotState.LEAVING})


class Slot(Record):
    """An instance of a program."""

    number: Natural = 0
    program: str = ""
    """The registration's name."""
    state: SlotState = SlotState.START
    run: Natural = 0
    node: Natural = 0
    """The node where the program runs, or ran last."""
    boot: str = ""
    """That node's boot ID; empty while no node holds the slot."""
    pid: Natural = 0
    start_time: Natural = 0
    """When that process began, in its node's ticks: PID and time identify a process."""
    errors: Natural = 0
    """Errors within the probation period that began at `first_died`."""
    started: float = 0.0
    first_died: float = 0.0
    last_died: float = 0.0
    wait_until: float = 0.0
    """The earliest time for the next start; these four fields are Unix times in seconds."""
    rejected: tuple[NodeNumber, ...] = ()
    """Nodes that the program refused to run on."""

    def is_held(self, view: View) -> bool:
        """Return whether a living node holds the slot."""
        return bool(self.boot) and view.is_alive(self.node, self.boot)

    def state_in(self, view: View) -> SlotState:
        """Return the slot's state, given that its node may be dead."""
        if self.boot and not self.is_held(view) and self.state is not SlotState.DOWN:
            return SlotState.DEAD
        return self.state
