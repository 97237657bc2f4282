# SPDX-License-Identifier: GPL-2.0-or-later
"""Follows corosync: ssid reports the ring to the host, and the host's vote counts to corosync."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from ssi.common.errors import TimedOut
from ssi.common.wire import Message, get_int
from ssi.node import silence
from ssi.node.corosync import Corosync
from ssi.node.hostline import HostLine
from ssi.node.quorum import CorosyncError, Quorum, Ring, Votes

logger = logging.getLogger(__name__)

RETRY_S = 0.01
LOOK_S = 0.5
_T = TypeVar("_T")


async def retry(call: Callable[[], _T], restart: Callable[[], bool] = lambda: False) -> _T:
    """Return the result of `call` once a freshly started corosync accepts the call.

    Raises CorosyncError when `restart`, which is called now and then, has restarted corosync.
    """
    # corosync's socket appears some time after the start, and no event announces the socket.
    look = time.monotonic() + LOOK_S
    while True:
        try:
            return call()
        except CorosyncError:
            if time.monotonic() > look:
                if restart():
                    raise
                look = time.monotonic() + LOOK_S
            await asyncio.sleep(RETRY_S)


class Members:
    """corosync's membership as this node sees it."""

    def __init__(self, node: int, host: HostLine, corosync: Corosync) -> None:
        self._node = node
        self._corosync = corosync
        self._host = host
        self._votes: Votes | None = None
        self._expected: int | None = None
        self._claims = False
        self.view: Ring | None = None
        self.votes = False
        """This node has a vote: it has mounted the root, or is the first to."""
        self.founds = False
        """This node is the first of a cluster, and no earlier state exists."""
        self.on_gone: Callable[[], None] = lambda: None
        self.on_facts: Callable[[], None] = lambda: None
        """Called when the ring, `votes` or `founds` has changed."""
        host.hear("expected", self._hear_expected)

    async def connect(self, *, within_s: float) -> None:
        """Connect to corosync, which has been started, and follow its views."""
        try:
            async with asyncio.timeout(within_s):
                # corosync may abort when nodes meet (orf_token_rtr: Assertion `range <
                # QUEUE_RTR_ITEMS_SIZE_MAX' failed).
                while not (quorum := await self._reach()):
                    logger.warning("corosync had ended, and has been started again")
        except TimeoutError as error:
            raise TimedOut(
                f"node{self._node}: corosync did not start", hint="see its corosync.log"
            ) from error
        asyncio.get_running_loop().add_reader(quorum.fileno(), self._dispatch, quorum)
        # The datagram connection does not show corosync's end.
        asyncio.get_running_loop().add_reader(self._corosync, self._lose)

    async def _reach(self) -> Quorum | None:
        restart = self._corosync.restart
        try:
            quorum = await retry(lambda: Quorum(self._see), restart)
            self._votes = await retry(Votes, restart)
            counters = await retry(silence.Counters, restart)
            await retry(quorum.track, restart)
        except CorosyncError:
            return None
        self._watch_silence(counters)
        return quorum

    def _watch_silence(self, counters: silence.Counters) -> None:
        loop = asyncio.get_running_loop()

        def report(heard: set[int]) -> None:
            loop.call_soon_threadsafe(lambda: self._host.say("silence", heard=sorted(heard)))

        threading.Thread(target=silence.watch, args=(counters, report), daemon=True).start()

    def _lose(self) -> None:
        asyncio.get_running_loop().remove_reader(self._corosync)
        self.on_gone()

    def _dispatch(self, quorum: Quorum) -> None:
        try:
            quorum.dispatch()
        except CorosyncError:
            asyncio.get_running_loop().remove_reader(quorum.fileno())
            self.on_gone()

    def _see(self, view: Ring) -> None:
        self.view = view
        self._host.say("view", ring=view.ring, quorate=view.quorate, members=list(view.members))
        self._apply()
        self.on_facts()

    def _hear_expected(self, message: Message) -> None:
        self._expected = get_int(message, "votes", 1, 127)
        self._apply()

    def _apply(self) -> None:
        """Send corosync the pending vote changes; retry refused changes at the next ring.

        corosync refuses a change that would leave the visible votes without a quorum. While a dead
        node is still in the ring, corosync cannot expect fewer votes, and corosync cannot take this
        node's vote before it expects fewer.
        """
        self._apply_expected()
        if self._claims and self._tell(lambda votes: votes.set_votes(self._node, 1)):
            self._claims = False
            self._apply_expected()

    def _apply_expected(self) -> None:
        expected = self._expected
        if expected is not None and self._tell(lambda votes: votes.set_expected(expected)):
            self._expected = None

    def _tell(self, call: Callable[[Votes], None]) -> bool:
        if self._votes is None:
            return False
        try:
            call(self._votes)
        except CorosyncError as error:
            logger.info("%s", error)
            return False
        return True

    def claim_vote(self, *, first: bool = False) -> None:
        """Take a vote for this node: it has mounted the root, or is the first to."""
        self.votes = self._claims = True
        self._apply()
        self.founds = self.founds or first
        self.on_facts()
