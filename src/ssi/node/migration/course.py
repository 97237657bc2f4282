# SPDX-License-Identifier: GPL-2.0-or-later
"""How far a process is on its way: one stage behind the other."""

from __future__ import annotations

import dataclasses
import enum
import itertools
import time

from ssi.common.changes import Changes


@dataclasses.dataclass(slots=True, eq=False, kw_only=True)
class Course:
    """What goes through the stages of an enum; it may leave out some, and never goes back."""

    stage: enum.IntEnum
    _changes: Changes = dataclasses.field(default_factory=Changes)
    _times: list[tuple[str, float]] = dataclasses.field(
        default_factory=lambda: [("", time.monotonic())]
    )

    def reach(self, stage: enum.IntEnum) -> None:
        """Take it that it has come so far, if it is not there or further."""
        if stage > self.stage:
            self.stage = stage
            self._times.append((stage.name.lower(), time.monotonic()))
            self._changes.tell()

    async def wait(self, stage: enum.IntEnum) -> None:
        """Wait until it has come so far, or further."""
        await self._changes.wait_for(lambda: self.stage >= stage)

    def tell_times(self) -> str:
        """Return how long it has taken to each stage, in seconds."""
        steps = itertools.pairwise(self._times)
        return ", ".join(f"{what} {then - before:.3f}" for (_, before), (what, then) in steps)
