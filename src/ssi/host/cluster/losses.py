# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes that were lost unexpectedly: which, when and why."""

from __future__ import annotations

import dataclasses
import time
from typing import Any

from ssi.common import wire
from ssi.common.wire import Message


@dataclasses.dataclass(frozen=True, slots=True)
class Loss:
    """The loss of one node."""

    node: int
    time: float
    why: str

    def row(self) -> dict[str, Any]:
        """Return the loss for `ssi ls --json` and the wire."""
        return dataclasses.asdict(self)

    @classmethod
    def from_message(cls, message: Message) -> Loss:
        """Return the loss in a supervisor's message; raises ProtocolError."""
        return cls(
            wire.get_int(message, "node", 1, 127), wire.get_number(message, "time"),
            wire.get_text(message, "why"),
        )  # fmt: skip

    def __str__(self) -> str:
        at = time.strftime("%H:%M:%S", time.localtime(self.time))
        return f"node{self.node} was lost at {at}: {self.why}"
