# SPDX-License-Identifier: GPL-2.0-or-later
"""The two clocks of a silent node, for the host and for a machine's warden."""

from __future__ import annotations

from ssi.common.wire import Value

LISTEN_S = 0.5
"""How long a witness listens for one report, which is all the silence that a report proves."""

STEP_S = 1.5
"""The most that one report counts. A longer gap means that the witness or the host stood still."""


class Silence(Value):
    """How long one node, the witness, has missed another."""

    at_s: float
    cpu_s: float = 0
    waited_s: float = 0
    ran_s: float = 0
    """The part of `waited_s` in which nothing kept the missed node from running."""

    def extend(self, now_s: float, cpu_s: float = 0, *, could_run: bool) -> Silence:
        """Return the silence after another report. Unless `could_run`, only CPU time counts."""
        step_s = min(now_s - self.at_s, STEP_S)
        ran_s = step_s if could_run else min(max(0, cpu_s - self.cpu_s), step_s)
        return Silence(now_s, cpu_s, self.waited_s + step_s, self.ran_s + min(ran_s, LISTEN_S))
