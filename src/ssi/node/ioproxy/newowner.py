# SPDX-License-Identifier: GPL-2.0-or-later
"""Collects the latest replica of each object of a lost node, and recreates the object here.

The node that used an object last has that replica. An object that only the lost node used is lost.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import functools
import itertools
import logging
import os
from typing import Annotated, TypeVar, cast

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError
from ssi.node.base import faults
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.objects import Home
from ssi.node.ioproxy.frames import Flag, Frame, ObjectKind, ObjectOperation, Type
from ssi.node.ioproxy.ioproxy import LOST, IoProxy
from ssi.node.ioproxy.replicas import ObjectReplica, ObjectReplicas

logger = logging.getLogger(__name__)

_ANEW = 2  # RESTORE_ANEW of native/ioproxy/frame.h
MAX_LISTED = 500
"""The number of objects that fit in an answer."""

PIECE = 32 * 1024
"""The bytes of a replica in one ICS answer."""


Number = Annotated[int, range(2**64)]
Size = Annotated[int, range(128 * 1024 + 1)]
R = TypeVar("R", bound=wire.Record)


class ListReplicas(Request[list[tuple[Number, Number]]], kind="list"):
    """Asks for the numbers and versions of a lost node's objects that follow `after`."""

    dead: Home
    after: Number


class ReplicaPiece(wire.Record):
    """A piece of a replica that has `size` bytes in all."""

    owner: wire.Word
    size: Size
    data: bytes


class FetchReplica(Request[ReplicaPiece | None], kind="fetch"):
    """Asks for a piece of a replica; None if the node lacks this version."""

    number: Number
    version: Number
    offset: Size


class ForgetReplica(Request[None], kind="gone"):
    """Reports that an object was removed."""

    number: Number


@functools.cache
def _derive(base: type[R], prefix: str) -> type[R]:
    """Return the request for one kind of object: "list" becomes "queue-list"."""
    return cast("type[R]", type(base.__name__, (base,), {}, kind=f"{prefix}-{base.KIND}"))


class NewOwner:
    """Serves this node's replicas of one kind of object, and recreates objects as new owner."""

    def __init__(
        self,
        kind: ObjectKind,
        replicas: ObjectReplicas,
        io_proxy: IoProxy,
        cluster: Cluster,
        rpc: Rpc,
        ics: Ics,
    ) -> None:
        self._kind = kind
        self.replicas = replicas
        self._io_proxy = io_proxy
        self._cluster = cluster
        self._rpc = rpc
        self._name = kind.name.lower()
        self._list_request = _derive(ListReplicas, self._name)
        self._fetch_request = _derive(FetchReplica, self._name)
        self._forget_request = _derive(ForgetReplica, self._name)
        ics.serve(
            self._list_request.answered_by(self._answer_list),
            self._fetch_request.answered_by(self._answer_fetch),
            self._forget_request.answered_by(self._answer_gone),
        )

    def _is_over(self, home: Home) -> bool:
        state = self._cluster.known
        return state is not None and not home.is_alive(state.view)

    # -- serving replicas ------------------------------------------------------------------------

    async def _answer_list(self, request: ListReplicas, _: Call) -> list[tuple[int, int]]:
        # Once the node counts as dead here, the I/O proxy accepts no more of its replicas.
        await self._cluster.wait_known()
        await self._cluster.changes.wait_for(lambda: self._is_over(request.dead))
        await self._io_proxy.settle()
        known = self.replicas.list_of(request.dead.owner)
        found = [(one.object, one.version) for one in known if one.object > request.after]
        return found[:MAX_LISTED]

    async def _answer_fetch(self, request: FetchReplica, _: Call) -> ReplicaPiece | None:
        one = self.replicas.find(request.number)
        if one is None or one.version != request.version:
            return None
        return ReplicaPiece(
            one.owner, len(one.data), one.data[request.offset : request.offset + PIECE]
        )

    async def _answer_gone(self, request: ForgetReplica, _: Call) -> None:
        self.replicas.forget(request.number)

    # -- taking objects over ---------------------------------------------------------------------

    async def gather(self, *dead: Home) -> list[ObjectReplica]:
        """Return the latest replica in the cluster of each lost node's object, newest first."""
        copies: dict[int, set[tuple[int, int]]] = {}
        for node, home in itertools.product([*self._rpc.others, self._rpc.node], dead):
            with contextlib.suppress(NodeLost):
                for number, version in await self._list(node, home):
                    copies.setdefault(number, set()).add((version, node))
        found = [await self._fetch_latest(number, some) for number, some in copies.items()]
        return sorted((one for one in found if one), key=lambda one: one.version, reverse=True)

    async def _list(self, node: int, dead: Home) -> list[tuple[int, int]]:
        """Return the objects and versions of a node's replicas; raises NodeLost."""
        listed: list[tuple[int, int]] = []
        while True:
            after = listed[-1][0] if listed else 0
            # Without this node's list, an older replica could be mistaken for the latest.
            request = self._list_request(dead, after)
            found = await self._rpc.insist(node, request, as_long_as=lambda: True)
            listed += found
            if len(found) < MAX_LISTED:
                return listed

    async def _fetch_latest(
        self, number: int, copies: set[tuple[int, int]]
    ) -> ObjectReplica | None:
        """Return the latest replica still available; `copies` has pairs of version and node."""
        for version, node in sorted(copies, reverse=True):
            try:
                return await self._fetch(number, version, node)
            except SsiError as error:
                logger.warning("%s %x, version %d: %s", self._name, number, version, error)
        logger.error("%s %x is lost: no node has sent its replica", self._name, number)
        return None

    async def _fetch(self, number: int, version: int, node: int) -> ObjectReplica | None:
        """Return one node's replica; raises SsiError."""
        data = b""
        while True:
            piece = await self._rpc.insist(node, self._fetch_request(number, version, len(data)))
            if piece is None or not piece.data:
                raise SsiError(f"node{node} no longer has the replica")
            data += piece.data
            if len(data) >= piece.size:
                return ObjectReplica.load(piece.owner, data)

    async def make(self, one: ObjectReplica, value: int = 0) -> Frame | None:
        """Recreate an object here and send its replica to the other nodes; None on failure."""
        if not one.is_whole:
            logger.warning("%s %x was too large for a replica", self._name, one.object)
            return None
        restore = Frame(Type.CALL, self._kind, ObjectOperation.RESTORE, value=value, data=one.data)
        faults.hit("heir-restoring")
        made = await self._io_proxy.do_own(restore)
        if made is LOST:  # only one retry: the replica itself may crash the I/O proxy
            made = await self._io_proxy.do_own(dataclasses.replace(restore, value=value | _ANEW))
        if made.result < 0:
            # A queue without a name ends with its last user.
            level = logging.INFO if made.result == -errno.ENOENT else logging.ERROR
            reason = os.strerror(-made.result)
            logger.log(level, "%s %x was not recreated: %s", self._name, one.object, reason)
            return None
        store = Frame(
            Type.CALL, self._kind, ObjectOperation.KEEP, Flag.FORGOTTEN, data=made.replica
        )
        owners = [self._io_proxy.owner(node) for node in self._rpc.others]
        await asyncio.gather(*(self._io_proxy.ask(owner, store) for owner in owners))
        return made

    # -- removed objects -------------------------------------------------------------------------

    async def forget(self, number: int) -> None:
        """Make all nodes forget an object, so that it is not recreated if this node is lost."""
        self.replicas.forget(number)
        if self.replicas.take_copied(number):
            await self._rpc.ask_all(self._rpc.others, self._forget_request(number))
