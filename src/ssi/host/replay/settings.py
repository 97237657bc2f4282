# SPDX-License-Identifier: GPL-2.0-or-later
"""The settings of a replay. Every command loads this module."""

from __future__ import annotations

import contextlib
import os
import zlib

from ssi.common.errors import SsiError, UsageError
from ssi.common.wire import Value

SECOND = 10**9
"""Virtual time is counted in nanoseconds since 1970."""
NEVER = 2**63 - 1


SPIN_S = 10.0
"""The CPU time for which a program may compute without a system call or a page fault."""


def read_spin_limit() -> float:
    """Return SSI_SPIN_SECONDS, or its default; raises UsageError."""
    text = os.environ.get("SSI_SPIN_SECONDS") or str(SPIN_S)
    with contextlib.suppress(ValueError):
        if float(text) > 0:
            return float(text)
    raise UsageError(f"SSI_SPIN_SECONDS={text}: expected a positive number of seconds")


class ReplayError(SsiError):
    """A replay cannot do something deterministically, or cannot continue."""


class Replay(Value):
    """What decides a run in virtual time, besides the images and the test."""

    seed: int
    epoch_ns: int = 0
    """The date at which the run begins."""
    images: str = ""
    """A digest that changes with the kernel, the ramdisk and the root images."""
    trace: str = ""
    """The file that gets a line for each event, if any."""

    def derive(self, purpose: str) -> int:
        """Return a seed of 64 bits that serves only this purpose."""
        return (self.seed * 0xD1342543DE82EF95 + zlib.crc32(purpose.encode())) % 2**64
