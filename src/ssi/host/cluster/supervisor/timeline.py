# SPDX-License-Identifier: GPL-2.0-or-later
"""The history of events that only the host knows: faults, and standalone nodes' boots and exits."""

from __future__ import annotations

import collections
import itertools
from collections.abc import Sequence

from ssi.common.events import Event, EventKind
from ssi.host.cluster.date import read_date
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.cluster.supervisor.supervisor import Supervisor

REMEMBERED = 100
MAX_TEXT = 200


class HostTimeline:
    """The most recent events. They are numbered separately, and have no membership number."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._numbers = itertools.count(1)
        self.events = collections.deque[Event](maxlen=REMEMBERED)
        self._up: set[int] = set()
        if not supervisor.spec.kind.has_interconnect:  # else the replicated state has these events
            supervisor.lines.watchers.append(self._on_phase)
            supervisor.on_death = self._on_death

    def add(self, kind: EventKind, node: int, text: str) -> None:
        """Record an event of a node; one of the network (0) is attributed to the lowest node."""
        node = node or min(self._supervisor.nodes, default=1)
        text = self._supervisor.spec.names.rename(text)[:MAX_TEXT]
        self.events.append(Event(next(self._numbers), read_date(), 0, kind, node, text))
        self._supervisor.changes.notify()

    def add_faults(self, node: int, old: Sequence[str], new: Sequence[str]) -> None:
        """Note the difference between two descriptions of the faults."""
        ended = (f"end of {line}" for line in old if line not in new)
        for text in *ended, *(line for line in new if line not in old):
            self.add(EventKind.FAULT, node, text)

    def _on_phase(self, node: int, phase: str) -> None:
        if phase == "ready" and node not in self._up:  # a restarted ssid reports it again
            self._up.add(node)
            self.add(EventKind.NODEUP, node, f"node{node} is up")

    def _on_death(self, live: LiveNode) -> None:
        self._up.discard(live.number)
        how = "has shut down" if live.member.is_leaving else "has crashed"
        self.add(EventKind.NODEDOWN, live.number, f"node{live.number} {how}")
