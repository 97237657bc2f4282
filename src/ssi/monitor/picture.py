# SPDX-License-Identifier: GPL-2.0-or-later
"""The picture: all that a monitor knows of its cluster, kept current from the feed."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import enum
import itertools
import time
from collections.abc import Callable, Sequence

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.events import Event
from ssi.common.samples import EVERY_S, Sample
from ssi.common.textfile import parse_users
from ssi.common.wire import Message
from ssi.monitor.access import Access, ClusterEnded, HostFacts
from ssi.monitor.history import History

FEED = ("/usr/lib/ssi/command", "api-feed")

SILENT_S = 4 * EVERY_S
"""After so long without a line the picture turns to another node."""

AGAIN_S = 1.0
REMEMBERED = 200


class Freshness(enum.StrEnum):
    """How current the picture is."""

    WAITING = "waiting"
    LIVE = "live"
    ENDED = "ended"


class Picture:
    """The picture outlives any node, and the cluster: a new start fills the picture again."""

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
        self._argv = [*FEED, "samples" if samples else "events"]
        self._life = ""

    @property
    def last_event(self) -> int:
        """The number of the last event, 0 before the first."""
        return self.events[-1].number if self.events else 0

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
        """Keep the picture current until cancelled."""
        async with asyncio.TaskGroup() as group:
            for work in self._follow_feed(), self._follow_host(), self._follow_users():
                group.create_task(work)

    async def _follow_feed(self) -> None:
        for turn in itertools.count():
            try:
                await self._read_feed(turn)
            except ClusterEnded as error:
                self.sample = Sample()
                self._set_contact(Freshness.ENDED, str(error))
            except SsiError as error:
                self._set_contact(Freshness.WAITING, str(error))
            except TimeoutError:
                self._set_contact(Freshness.WAITING, "the cluster does not answer")
            await asyncio.sleep(AGAIN_S)

    async def _read_feed(self, turn: int) -> None:
        rest = b""

        def on_output(data: bytes) -> None:
            nonlocal rest
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                self._take(wire.decode(line))
            silence.reschedule(asyncio.get_running_loop().time() + SILENT_S)

        async with asyncio.timeout(SILENT_S) as silence:
            await self.access.run(self._argv, on_output, turn=turn)

    def _take(self, line: Message) -> None:
        if (life := wire.get_text(line, "life")) != self._life:
            self._life = life
            self.events.clear()
        for event in wire.get(line, "events", Sequence[Event]):
            if event.number > self.last_event:  # each new feed begins with the whole timeline
                self.events.append(event)
                self.on_event(event)
        if "sample" in line:
            self.sample = wire.get(line, "sample", Sample)
            self.history.add(time.time(), self.sample)
        self._set_contact(Freshness.LIVE, "")

    def _set_contact(self, contact: Freshness, trouble: str) -> None:
        self.contact, self.trouble = contact, trouble
        self.changes.notify()

    async def _follow_host(self) -> None:
        while True:
            try:
                await self.access.follow_host(self._set_host)
            except SsiError:  # the feed fails too, and reports why
                self._set_host(None)
                await asyncio.sleep(AGAIN_S)
            else:
                return

    def _set_host(self, facts: HostFacts | None) -> None:
        self.host = facts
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
