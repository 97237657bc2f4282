# SPDX-License-Identifier: GPL-2.0-or-later
"""Judges the health of a node's ssid from its heartbeats and restarts."""

from __future__ import annotations

import collections
from collections.abc import Sequence

from ssi.common.textfile import make_printable

SILENT_S = 12.0
"""ssid reports every two seconds. After this time it has logged where it is blocked."""

RESTARTS = 2
RESTARTS_S = 60.0
"""A single restart is harmless, and is not reported as trouble."""


class Health:
    """The recent heartbeats, failures and restarts of one node's ssid."""

    def __init__(self) -> None:
        self._heard_s: float | None = None
        """None before the first report."""
        self._failures: list[str] = []
        self._restarts_s: collections.deque[float] = collections.deque(maxlen=100)

    def note_heartbeat(self, failures: Sequence[str], now_s: float) -> None:
        """Note a report, which lists the daemon's failing services."""
        self._heard_s = now_s
        self._failures = [make_printable(failure[:200]) for failure in failures[:5]]

    def note_restart(self, now_s: float) -> None:
        """Note that the daemon has been restarted."""
        self._restarts_s.append(now_s)

    def explain(self, now_s: float) -> str:
        """Return what is wrong with the daemon, or an empty string."""
        found = []
        if self._heard_s is not None and now_s - self._heard_s > SILENT_S:
            found.append(f"ssid has not answered for {now_s - self._heard_s:.0f} s")
        restarts = sum(now_s - at_s < RESTARTS_S for at_s in self._restarts_s)
        if restarts >= RESTARTS:
            found.append(f"ssid was restarted {restarts} times in the last minute")
        return "; ".join((*found, *self._failures))
