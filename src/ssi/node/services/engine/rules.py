# SPDX-License-Identifier: GPL-2.0-or-later
"""What the life cycle needs to know of a service: its commands, time limits and restarts."""

from __future__ import annotations

import math
from collections.abc import Mapping, Set

from ssi.common.wire import Value


class ExecLine(Value):
    """A command line of ExecStart= or its kin."""

    flags: str
    """The characters before the path: - @ : + !"""
    words: tuple[str, ...]


class Restart(Value):
    """When a service that has ended starts again on its node. By default it never does."""

    results: Set[str] = frozenset()
    forced: Set[int] = frozenset()
    prevented: Set[int] = frozenset()
    """These two sets of exit statuses win over `results`; signals are negative."""
    delay_s: float = 0.0
    burst: int = 0
    interval_s: float = 0.0
    """The start limit: at most `burst` starts in this time. A burst of 0 is no limit."""
    rest_s: float | None = None
    """How long a service rests at the start limit; with None it fails."""


class Rules(Value):
    """One service's rules. The names and words are systemd's."""

    commands: Mapping[str, tuple[ExecLine, ...]]
    """By the name of the setting, such as ExecStart."""
    restart: Restart = Restart()
    type: str = "simple"
    """How a start ends: ``simple``, ``forking``, ``oneshot`` or ``notify``."""
    remains: bool = False
    """Whether the service stays active without a process."""
    is_script: bool = False
    """Whether the service stays active if its start has left no daemon."""
    successes: Set[int] = frozenset()
    """The exit statuses that count as 0 does."""
    start_s: float = math.inf
    stop_s: float = math.inf
    runtime_s: float = math.inf
    watchdog_s: float = 0.0
    oom_policy: str = "stop"
    """What an OOM kill does to the service: ``continue``, ``stop`` or ``kill``."""

    @property
    def longest_stop_s(self) -> float:
        """Each command of a stop has the timeout, and so has the signal."""
        commands = sum(len(self.commands.get(key, ())) for key in ("ExecStop", "ExecStopPost"))
        return self.stop_s * (1 + commands)
