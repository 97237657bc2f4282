# SPDX-License-Identifier: GPL-2.0-or-later
"""Removes the ways of connections that have ended, or whose other node has died.

A moved connection goes on through its home. The home leads incoming packets to the connection's
node, and that node leads outgoing packets back.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Sequence, Set

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.connections import sockets
from ssi.node.connections.connection import Connection, find_node
from ssi.node.connections.packets import Packets
from ssi.node.connections.rules import Map
from ssi.node.connections.ways import HERE, node_of
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.state.view import View

logger = logging.getLogger(__name__)

LOOK_S = 30.0


class Leftovers:
    """The leftover ways of this node."""

    def __init__(self, packets: Packets, cluster: Cluster, asking: Asking, ics: Ics) -> None:
        self._packets = packets
        self._cluster = cluster
        self._asking = asking
        self._missing: set[bytes] = set()
        """The connections that were missing at the last look: their process may be moving."""
        ics.serve("connections-have", self._answer_have)

    async def run(self) -> None:
        """Look now and then, and when a node has died, until cancelled."""
        while True:
            view = (await self._cluster.wait_known()).view
            try:
                await self._look(view.alive)
            except (OSError, SsiError) as error:
                logger.warning("connections that have moved: %s", error)
            await self._wait_death(view)

    async def _wait_death(self, view: View) -> None:
        """Wait until a node dies that is up in `view`, or for LOOK_S."""

        def is_dead() -> bool:
            state = self._cluster.known
            return state is not None and not view.alive <= state.view.alive

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                await self._cluster.changes.wait_for(is_dead)

    async def _look(self, alive: Set[int]) -> None:
        coming = self._packets.read(Map.COMING)
        if not coming:
            return
        going = self._packets.read(Map.GOING)
        by_node: dict[int, list[Connection]] = {}
        orphans = []
        for key, mark in coming.items():
            one = Connection.read(key)
            # A connection by 127.0.0.1 is led back to its home, once its process goes on here.
            home = node_of(going.get(one.going, 0)) or find_node(one.own)
            if mark == HERE and home and home not in alive:
                orphans.append(one)
            elif node := self._cluster.node if mark == HERE else node_of(mark):
                by_node.setdefault(node, []).append(one)
        # The processes see these connections end: nothing leads to the other end any more.
        sockets.end(orphans)
        ended, missing = orphans, set()
        for node, connections in by_node.items():
            if node not in alive:
                ended += connections
                continue
            answer = await self._asking.ask(node, "connections-have", {"some": connections})
            lacks = {one.coming for one in wire.get(answer, "lacks", Sequence[Connection])}
            missing |= lacks
            ended += [Connection.read(key) for key in lacks & self._missing]
        self._missing = missing
        if ended:
            self._packets.change({
                Map.COMING: {one.coming: None for one in ended},
                Map.GOING: {one.going: None for one in ended},
            })  # fmt: skip

    async def _answer_have(self, call: Call) -> Message:
        """Tell which of some connections no process here has."""
        some = wire.get(call.body, "some", Sequence[Connection])
        known = {one.ends for _, one in sockets.list_all()}
        return {"lacks": [one for one in some if one.ends not in known]}
