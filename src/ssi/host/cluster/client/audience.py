# SPDX-License-Identifier: GPL-2.0-or-later
"""Where a start's remarks and the progress of its builds go."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from typing import TextIO

from ssi.common.wire import Value
from ssi.host.build.options import Report


class _Notes(Report):
    """Passes a build's notes on, without its progress."""

    def __init__(self, tell: Callable[[str], None]) -> None:
        self._tell = tell

    def note(self, text: str) -> None:
        self._tell(text)


class Audience(Value):
    """The caller of a start."""

    remarks: TextIO | None = None
    """None for a caller that owns the process and its standard error; see remote.Manner."""
    progress: Callable[[], contextlib.AbstractContextManager[Report]] | None = None
    """Shows a build's progress during a block."""

    def building(self) -> contextlib.AbstractContextManager[Report]:
        """Report a build during a block. Without `progress`, the build's notes are remarks."""
        return self.progress() if self.progress else contextlib.nullcontext(_Notes(self.tell))

    def tell(self, text: str) -> None:
        """Write a remark."""
        (self.remarks or sys.stderr).write(text + "\n")
