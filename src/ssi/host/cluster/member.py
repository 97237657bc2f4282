# SPDX-License-Identifier: GPL-2.0-or-later
"""What the supervisor knows of one node while it lives."""

from __future__ import annotations

import dataclasses
import signal
from pathlib import Path
from typing import Any

from ssi.host.uml.node import VirtualNode

PHASES = ("booting", "init", "ring", "locks", "mounted", "ready", "stopping", "leaving",
          "left")  # fmt: skip
"""What a node says of itself, in this order; ready: member, root mounted, userland entered."""

TAIL = 6


@dataclasses.dataclass(slots=True)
class Member:
    """A node's state."""

    virtual: VirtualNode
    phase: str = "booting"
    boot: str = ""
    """Names this life of the node, as it says itself."""
    trouble: str = ""
    ring: tuple[int, ...] = ()
    quorate: bool = False
    view: int = 0
    """The number of the view it is in, whose members and init node follow."""
    view_members: tuple[int, ...] = ()
    init_node: int = 0
    going: str = ""
    """What the cluster is going down for, as this node says: poweroff, halt or reboot."""
    why: str | None = None
    """Why it ends: empty if somebody has asked for that, None as long as nobody knows."""

    @property
    def number(self) -> int:
        """The node's number."""
        return self.virtual.number

    @property
    def ready(self) -> bool:
        """Whether it has come up."""
        return self.phase == "ready"

    def explain_end(self, status: int, uml_log: Path) -> str:
        """Return why it has ended, if nobody has asked for that; `status` is its kernel's."""
        if self.why:
            return self.why
        if self.virtual.panic:
            return f"its kernel panicked: {self.virtual.panic}"
        if status < 0:
            name = signal.Signals(-status).name
            memory = ", perhaps as the host had no memory left" if name == "SIGKILL" else ""
            return f"its kernel was ended by {name}{memory}"
        if status:
            return f"its kernel ended with status {status}: {read_tail(uml_log)}"
        return "it has switched itself off"

    def row(self) -> dict[str, Any]:
        """Return its state for `ssi ls -v` and --json."""
        return {
            "node": self.number, "state": self.phase, "ring": list(self.ring),
            "quorate": self.quorate, "view": self.view, "members": list(self.view_members),
            "init_node": self.init_node or None, "trouble": self.trouble,
            "pid": self.virtual.process.group,
        }  # fmt: skip


def read_tail(path: Path) -> str:
    """Return the last lines of the log at `path`, on one line."""
    try:
        lines = path.read_text(errors="replace").replace("\r", "").splitlines()
    except OSError:
        return ""
    return "; ".join(line.strip() for line in lines[-TAIL:] if line.strip())
