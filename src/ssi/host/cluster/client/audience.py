# SPDX-License-Identifier: GPL-2.0-or-later
"""Where a start's remarks and the progress of its builds go."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from typing import TextIO

from ssi.common.wire import Value
from ssi.host.build.options import Report


def _build_silently() -> contextlib.AbstractContextManager[Report]:
    return contextlib.nullcontext(Report())


class Audience(Value):
    """The caller of a start."""

    remarks: TextIO | None = None
    """None for a caller that owns the process and its standard error; see remote.Manner."""
    building: Callable[[], contextlib.AbstractContextManager[Report]] = _build_silently
    """Shows a build's progress during a block."""

    def tell(self, text: str) -> None:
        """Write a remark."""
        (self.remarks or sys.stderr).write(text + "\n")
