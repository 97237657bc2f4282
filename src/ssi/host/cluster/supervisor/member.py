# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's record of one living node."""

from __future__ import annotations

import dataclasses
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ssi.common.hostmessages import Membership, NodeFaults, PhaseName
from ssi.common.logfile import read_tail
from ssi.host.cluster.supervisor.health import Health
from ssi.host.cluster.supervisor.streamline import StreamLine
from ssi.host.far.placement import MAIN
from ssi.host.uml.node import VirtualNode

NO_VIEW = Membership(view=0, members=(), init=0)

NO_MEMORY = "the node has run out of memory; give nodes more with `ssi start -m`"
CAUSES = {
    "System is deadlocked on memory": NO_MEMORY,
    "Out of memory": NO_MEMORY,
    "Kernel mode signal 7": "the host had no memory left for the node; see `ssi doctor`",
}
"""The beginnings of panic messages, and their causes."""


@dataclasses.dataclass(slots=True)
class Member:
    """A node's state."""

    virtual: VirtualNode
    streams: StreamLine
    host: str = MAIN
    read_clock: Callable[[], float] = time.monotonic
    """Omits the cluster's pauses."""
    faults: NodeFaults = dataclasses.field(default_factory=NodeFaults)
    phase: PhaseName = "booting"
    boot: str = ""
    """The ID of this boot, as the node reports it."""
    trouble: str = ""
    """Why the node cannot continue without an administrator."""
    health: Health = dataclasses.field(default_factory=Health)
    ring: tuple[int, ...] = ()
    ring_number: int = 0
    quorate: bool = False
    membership: Membership = NO_VIEW
    going: str = ""
    """The kind of cluster shutdown that this node reports: poweroff, halt or reboot."""
    is_held: bool = False
    is_clean: bool = False
    why: str | None = None
    """Why the node ends: empty if the end was requested, None while the reason is unknown."""

    @property
    def number(self) -> int:
        """The node's number."""
        return self.virtual.number

    @property
    def ready(self) -> bool:
        """Whether the node has come up."""
        return self.phase == "ready"

    @property
    def has_ring(self) -> bool:
        """Whether corosync has a ring, and ssid has joined the group."""
        return bool(self.ring) and self.phase not in {"booting", "init"}

    def explain_end(self, status: int, uml_log: Path) -> str:
        """Return why the node ended unexpectedly; `status` is the kernel's exit status."""
        if why := self.why or self.virtual.cut_off:
            return why
        if self.virtual.panic:
            return f"its kernel panicked: {explain_panic(self.virtual.panic)}"
        if status < 0:
            names = {known.value: known.name for known in signal.Signals}
            name = names.get(-status, f"signal {-status}")  # most real-time signals have no name
            memory = ", perhaps as the host had no memory left" if name == "SIGKILL" else ""
            return f"its kernel was ended by {name}{memory}"
        if status:
            return f"its kernel ended with status {status}: {read_tail(uml_log)}"
        return "the node has switched itself off"

    def explain_trouble(self) -> str:
        """Return what is wrong with the living node, or an empty string."""
        ailing = self.health.explain(self.read_clock())
        return self.trouble or (ailing and f"{ailing}; see `ssi logs {self.number}`")

    def row(self) -> dict[str, Any]:
        """Return the node's state for `ssi ls -v` and --json."""
        membership = self.membership
        return {
            "node": self.number,
            "state": self.phase,
            "ring": list(self.ring),
            "quorate": self.quorate,
            "view": membership.view,
            "members": list(membership.members),
            "init_node": membership.init or None,
            "trouble": self.explain_trouble(),
            "pid": self.virtual.process.group,
            "host": self.host,
        }


def explain_panic(text: str) -> str:
    """Return a kernel's panic message, with the cause if the message does not name it."""
    return next((f"{text}: {why}" for start, why in CAUSES.items() if text.startswith(start)), text)
