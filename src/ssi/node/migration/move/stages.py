# SPDX-License-Identifier: GPL-2.0-or-later
"""How far a process is on its way: one stage behind the other."""

from __future__ import annotations

import dataclasses
import enum
import itertools
import time

from ssi.common.changes import Changes


@dataclasses.dataclass(slots=True, eq=False, kw_only=True)
class Progress:
    """Progress through the stages of an enum; a course may skip stages, and never goes back."""

    stage: enum.IntEnum
    _changes: Changes = dataclasses.field(default_factory=Changes)
    _times: list[tuple[str, float]] = dataclasses.field(
        default_factory=lambda: [("", time.monotonic())]
    )

    def reach(self, stage: enum.IntEnum) -> None:
        """Advance to `stage`, unless the course is already there or further."""
        if stage > self.stage:
            self.stage = stage
            self._times.append((stage.name.lower(), time.monotonic()))
            self._changes.notify()

    async def wait(self, stage: enum.IntEnum) -> None:
        """Wait until the course has reached or passed `stage`."""
        await self._changes.wait_for(lambda: self.stage >= stage)

    def format_times(self) -> str:
        """Return how long the course took to each stage, in seconds."""
        steps = itertools.pairwise(self._times)
        return ", ".join(f"{what} {then - before:.3f}" for (_, before), (what, then) in steps)
