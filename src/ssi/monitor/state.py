# SPDX-License-Identifier: GPL-2.0-or-later
"""The state of a monitor: all that it knows about its cluster, updated from the event stream."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import enum
import heapq
import itertools
import time
from collections.abc import Callable, Sequence

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.events import Event
from ssi.common.samples import Sample
from ssi.common.textfile import parse_users
from ssi.common.wire import Message
from ssi.monitor.access import Access, ClusterEnded, HostFacts
from ssi.monitor.eventstreams import AGAIN_S, follow_machines, read_event_stream
from ssi.monitor.history import History

REMEMBERED = 200


class Freshness(enum.StrEnum):
    """Whether a monitor's state is up to date."""

    WAITING = "waiting"
    LIVE = "live"
    ENDED = "ended"


class MonitorState:
    """A monitor's state. It survives the loss of any node, and a restart of the cluster."""

    def __init__(self, access: Access, *, samples: bool = True) -> None:
        self.access = access
        self.contact = Freshness.WAITING
        self.trouble = "connecting"
        """The reason why the contact is not LIVE."""
        self.sample = Sample()
        self.history = History()
        self.host: HostFacts | None = None
        self.events = collections.deque[Event](maxlen=REMEMBERED)
        self.users = {0: "root"}
        self.changes = Changes()
        self.on_event: Callable[[Event], None] = lambda _: None
        self.on_fault: Callable[[Event], None] = lambda _: None
        """Called with the host's events for a single system image, which are numbered
        separately."""
        self._kind = "samples" if samples else "events"
        self._life = ""

    @property
    def last_event(self) -> int:
        """The number of the last event, 0 before the first."""
        return self.events[-1].number if self.events else 0

    @property
    def timeline(self) -> list[Event]:
        """The events of the cluster and of the host, by their times."""
        beside = self.host.events if self.host and not self.host.has_all_events else ()
        return [*heapq.merge(self.events, beside, key=lambda event: event.time)]

    @property
    def members(self) -> list[int]:
        """The nodes that are up."""
        return [one.node for one in self.sample.nodes if one.state == "UP" and self.runs(one.node)]

    def runs(self, node: int) -> bool:
        """Return False if the host knows that a node is dead; the sample may be older."""
        return not self.host or node in self.host.phases

    @property
    def own_node(self) -> int:
        """The node that runs the user's commands."""
        return self.access.node or min(self.members, default=1)

    async def run(self) -> None:
        """Keep the state up to date until cancelled."""
        async with asyncio.TaskGroup() as group:
            for work in self._follow_event_stream(), self._follow_host(), self._follow_users():
                group.create_task(work)

    async def _follow_event_stream(self) -> None:
        for turn in itertools.count():
            try:
                await follow_machines(self.access, self._take_sample)
                await read_event_stream(self.access, self._kind, self._take, turn)
            except ClusterEnded as error:
                self.sample = Sample()
                self._set_contact(Freshness.ENDED, str(error))
            except SsiError as error:
                self._set_contact(Freshness.WAITING, str(error))
            except TimeoutError:
                self._set_contact(Freshness.WAITING, "the cluster does not answer")
            await asyncio.sleep(AGAIN_S)

    def _take(self, line: Message) -> None:
        if (life := wire.get_text(line, "life")) != self._life:
            self._life = life
            self.events.clear()
        for event in wire.get(line, "events", Sequence[Event]):
            if event.number > self.last_event:  # a new stream repeats the event history
                self.events.append(event)
                self.on_event(event)
        if "sample" in line:
            self._take_sample(wire.get(line, "sample", Sample))
        self._set_contact(Freshness.LIVE, "")

    def _take_sample(self, sample: Sample) -> None:
        self.sample = sample
        self.history.add(time.time(), sample)
        self._set_contact(Freshness.LIVE, "")

    def _set_contact(self, contact: Freshness, trouble: str) -> None:
        self.contact, self.trouble = contact, trouble
        self.changes.notify()

    async def _follow_host(self) -> None:
        while True:
            try:
                await self.access.follow_host(self._set_host)
            except SsiError:  # the event stream fails too, and reports why
                self._set_host(None)
                await asyncio.sleep(AGAIN_S)
            else:
                return

    def _set_host(self, facts: HostFacts | None) -> None:
        known, self.host = self.host.events if self.host else (), facts
        if facts:
            if facts.has_all_events:
                self.events = collections.deque(facts.events, REMEMBERED)
            for event in facts.events:
                if event not in known:
                    (self.on_event if facts.has_all_events else self.on_fault)(event)
        self.changes.notify()

    async def _follow_users(self) -> None:
        """Look up the name of each user that a sample has; a user without a name is a number."""
        while True:
            await self.changes.wait()
            for uid in {one.uid for one in self.sample.processes} - self.users.keys():
                self.users[uid] = str(uid)
                with contextlib.suppress(SsiError):  # getent fails for a user without a name
                    entry = await self.access.ask("getent", "passwd", str(uid))
                    self.users |= parse_users(entry.encode())
