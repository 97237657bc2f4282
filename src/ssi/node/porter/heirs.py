# SPDX-License-Identifier: GPL-2.0-or-later
"""Objects of a dead node: the heir recreates each object from its latest snapshot.

The node that used an object last has that snapshot. Objects that only the dead node used are lost.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import Flag, Frame, Kind, Operation, Type
from ssi.node.porter.porter import Porter
from ssi.node.porter.snapshots import Snapshot, Snapshots
from ssi.node.state.objects import Home

logger = logging.getLogger(__name__)

MAX_NUMBER = 2**64 - 1
MAX_SIZE = 128 * 1024
MAX_LISTED = 500
"""The number of objects that fit in an answer."""

PIECE = 32 * 1024
"""The bytes of a snapshot in one ICS answer."""


class Heirs:
    """This node as an heir, for one kind of object."""

    def __init__(
        self, kind: Kind, snapshots: Snapshots, porter: Porter, cluster: Cluster, asking: Asking,
        ics: Ics,
    ) -> None:  # fmt: skip
        self._kind = kind
        self._snapshots = snapshots
        self._porter = porter
        self._cluster = cluster
        self._asking = asking
        self._name = kind.name.lower()
        ics.serve(f"{self._name}-list", self._answer_list)
        ics.serve(f"{self._name}-fetch", self._answer_fetch)
        ics.serve(f"{self._name}-gone", self._answer_gone)

    def _is_over(self, home: Home) -> bool:
        state = self._cluster.known
        return state is not None and not home.is_alive(state.view)

    # -- serving snapshots -----------------------------------------------------------------------

    async def _answer_list(self, call: Call) -> Message:
        dead = wire.get(call.body, "dead", Home)
        after = wire.get_int(call.body, "after", 0, MAX_NUMBER)
        # Once the node counts as dead here, the porter accepts no more of its snapshots.
        await self._cluster.wait_known()
        await self._cluster.changes.wait_for(lambda: self._is_over(dead))
        await self._porter.settle()
        known = self._snapshots.list_of(dead.owner)
        return {
            "objects": [
                {"object": one.object, "version": one.version}
                for one in [one for one in known if one.object > after][:MAX_LISTED]
            ]
        }

    async def _answer_fetch(self, call: Call) -> Message:
        one = self._snapshots.find(wire.get_int(call.body, "object", 0, MAX_NUMBER))
        offset = wire.get_int(call.body, "offset", 0, MAX_SIZE)
        if one is None or one.version != wire.get_int(call.body, "version", 0, MAX_NUMBER):
            return {"size": 0, "data": ""}
        return {
            "owner": one.owner, "size": len(one.data),
            "data": wire.put_bytes(one.data[offset : offset + PIECE]),
        }  # fmt: skip

    async def _answer_gone(self, call: Call) -> Message:
        self._snapshots.forget(wire.get_int(call.body, "object", 0, MAX_NUMBER))
        return {}

    # -- taking objects over ---------------------------------------------------------------------

    async def gather(self, *dead: Home) -> list[Snapshot]:
        """Return the latest snapshot on any node of each object of dead nodes, newest first."""
        latest: dict[int, tuple[int, int]] = {}
        for node, home in itertools.product([*self._asking.others, self._asking.node], dead):
            with contextlib.suppress(SsiError):
                for number, version in await self._list(node, home):
                    latest[number] = max(latest.get(number, (0, 0)), (version, node))
        found = [await self._fetch(n, version, at) for n, (version, at) in latest.items()]
        return sorted((one for one in found if one), key=lambda one: one.version, reverse=True)

    async def _list(self, node: int, dead: Home) -> list[tuple[int, int]]:
        """Return the objects and versions of a node's snapshots; raises SsiError."""
        listed: list[tuple[int, int]] = []
        while True:
            words = {"dead": dead, "after": listed[-1][0] if listed else 0}
            answer = await self._asking.ask(node, f"{self._name}-list", words)
            found = wire.get_objects(answer, "objects")
            for one in found:
                number, version = (
                    wire.get_int(one, word, 0, MAX_NUMBER) for word in ("object", "version")
                )
                listed.append((number, version))
            if len(found) < MAX_LISTED:
                return listed

    async def _fetch(self, number: int, version: int, node: int) -> Snapshot | None:
        data, size, owner = b"", 1, 0
        with contextlib.suppress(SsiError):
            while len(data) < size:
                words = {"object": number, "version": version, "offset": len(data)}
                answer = await self._asking.ask(node, f"{self._name}-fetch", words)
                size = wire.get_int(answer, "size", 0, MAX_SIZE)
                piece = wire.get_bytes(answer, "data")
                if not piece:
                    break
                owner = wire.get_int(answer, "owner", 0, 2**32 - 1)
                data += piece
            else:
                return Snapshot.load(owner, data)
        logger.error("the heir cannot recreate an object: node%d did not send its snapshot", node)
        return None

    async def make(self, one: Snapshot, value: int = 0) -> Frame | None:
        """Recreate an object here and send its snapshot to the other nodes; None on failure."""
        if not one.is_whole:
            logger.warning("%s %x was too large for a snapshot", self._name, one.object)
            return None
        wish = Frame(Type.CALL, self._kind, Operation.RESTORE, value=value, data=one.data)
        made = await self._porter.do_own(wish)
        if made.result < 0:
            logger.info("%s %x was not recreated: error %d", self._name, one.object, -made.result)
            return None
        await self.tell(made.snapshot)
        return made

    async def tell(self, snapshot: bytes) -> None:
        """Send the snapshot of a local object to the other nodes."""
        keep = Frame(
            Type.CALL, self._kind, Operation.KEEP, Flag.FORGOTTEN, data=snapshot
        )  # fmt: skip
        owners = [self._porter.owner(node) for node in self._asking.others]
        await asyncio.gather(*(self._porter.ask(owner, keep) for owner in owners))

    # -- removed objects -------------------------------------------------------------------------

    async def forget(self, number: int) -> None:
        """Make all nodes forget an object, so that no heir recreates it if this node dies."""
        self._snapshots.forget(number)
        if self._snapshots.take_copied(number):
            others, words = self._asking.others, {"object": number}
            await self._asking.ask_all(others, f"{self._name}-gone", words)
