# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's log lines on their way to the host, where they outlive the node."""

from __future__ import annotations

import asyncio
import collections
import dataclasses

from ssi.common.hostmessages import Log
from ssi.common.logline import LogLine, now_us
from ssi.node.base.hostline import HostLine

RATE = 8 * 1024
BURST = 64 * 1024
"""Bytes a second, and at once, for each source: the line takes a thousand times that, but is for
fencing first."""

BEHIND = 64 * 1024
"""While more bytes than this wait for the line, ssid adds no log lines."""

AGAIN_S = 1.0


class Allowance:
    """How many bytes may be sent: RATE a second, no more than BURST at once."""

    def __init__(self, now_s: float) -> None:
        self._free = float(BURST)
        self._at_s = now_s

    def take(self, count: int, now_s: float) -> bool:
        """Count `count` bytes as sent; beyond the allowance, count nothing and return False."""
        self._free = min(BURST, self._free + RATE * (now_s - self._at_s))
        self._at_s = now_s
        if self._free < count:
            return False
        self._free -= count
        return True


class HostLog:
    """An outlet of the node's log that drops log lines which would overload the serial line."""

    def __init__(self, host: HostLine) -> None:
        self._host = host
        self._loop = asyncio.get_running_loop()
        self._allowances: dict[str, Allowance] = {}
        self._left_out: collections.Counter[str] = collections.Counter()

    def __call__(self, line: LogLine) -> None:
        """Send `line`, or count it as left out."""
        if not self._left_out[line.source]:
            if self._send(line):
                return
            self._loop.call_later(AGAIN_S, self._resume, line)
        self._left_out[line.source] += 1

    def _resume(self, last: LogLine) -> None:
        """Report how many lines of a source were left out, and resume sending."""
        text = f"{self._left_out[last.source]} lines left out here"
        if self._send(dataclasses.replace(last, time_us=now_us(), text=text)):
            del self._left_out[last.source]
        else:
            self._loop.call_later(AGAIN_S, self._resume, last)

    def _send(self, line: LogLine) -> bool:
        size, now_s = len(line.text) + 100, self._loop.time()
        allowance = self._allowances.setdefault(line.source, Allowance(now_s))
        if self._host.waiting() > BEHIND or not allowance.take(size, now_s):
            return False
        self._host.send(Log(line.time_us, line.view, line.source, line.text))
        return True
