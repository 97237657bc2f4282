# SPDX-License-Identifier: GPL-2.0-or-later
"""Fence requests from nodes: the supervisor judges, kills, and only then confirms."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Coroutine
from functools import partial

from ssi.common import wire
from ssi.common.arbiter import Arbiter, Verdict
from ssi.common.changes import Changes
from ssi.common.errors import ProtocolError
from ssi.common.hostmessages import Fence, Fenced, FenceRecorded
from ssi.host.cluster.supervisor.member import Member
from ssi.host.cluster.supervisor.pausing import Pausing
from ssi.host.cluster.supervisor.suspects import CUT_OFF

logger = logging.getLogger(__name__)

GRACE_TOKENS = 4
"""Token times in which the other side of a split must report that the requester is missing."""

RECORD_S = 30.0
"""How long a fence holds back the victim's next boot if the agent, killed, reports no record."""

Crash = Callable[[Collection[int], str], Coroutine[object, object, None]]
"""Kills nodes for a reason; returns when all their processes have ended."""


class Fencing:
    """Serves the fence lines of all nodes.

    `Fenced` lets the requester take the victim's locks, so it goes out only when the boot that had
    these locks has ended. A requester on the losing side of a split is killed, and gets no answer.
    """

    def __init__(
        self,
        arbiter: Arbiter,
        changes: Changes,
        crash: Crash,
        give_orders: Callable[[], None],
        token_ms: int,
        pausing: Pausing,
    ) -> None:
        self._arbiter = arbiter
        self._changes = changes
        self._pausing = pausing
        self._crash = crash
        self._give_orders = give_orders
        self.token_ms = token_ms
        self._admitted: dict[int, float] = {}
        """When each node was last admitted, and so could first be a reason for a fence."""

    def on_admitted(self, node: int) -> None:
        """Record that `node` may start its lock manager from now on."""
        self._admitted[node] = time.monotonic()

    async def serve(self, member: Member, group: asyncio.TaskGroup) -> None:
        """Answer the requests of `member`; fences run in `group`, and outlive the member."""
        async for message in member.virtual.fence.messages():
            try:
                if "recorded" in message:
                    self._on_recorded(member.number, wire.load(FenceRecorded, message).recorded)
                else:
                    group.create_task(self._fence(member, wire.load(Fence, message)))
            except ProtocolError as error:
                logger.warning("refused from node%d's fence agent: %s", member.number, error)

    def _on_recorded(self, requester: int, victim: int) -> None:
        self._arbiter.recorded(requester, victim)
        self._give_orders()
        self._changes.notify()

    async def _fence(self, requester: Member, request: Fence) -> None:
        """Judge, kill, confirm. The answer goes out only when nothing of the victim is left."""
        victim, decided = request.node, time.monotonic() - request.age_s
        if decided < self._admitted.get(victim, decided):
            # dlm_controld ends its agent when the new boot joins; an answer would expel that boot.
            logger.info("node%d asks to fence node%d: an earlier boot", requester.number, victim)
            await self._changes.wait_for(lambda: not self._arbiter.has_locks(victim))
            requester.virtual.fence.post(Fenced(request.id))
            return
        judge = partial(self._arbiter.judge, requester.number, victim)
        verdict = judge()
        if verdict is Verdict.WAIT:  # for the other side's reports
            in_time = await self._pausing.wait_within(
                GRACE_TOKENS * self.token_ms / 1000, lambda: judge() is not Verdict.WAIT
            )
            verdict = judge(final=not in_time)
        logger.info("node%d asks to fence node%d: %s", requester.number, victim, verdict.value)
        if verdict is Verdict.LOSE:
            await self._crash([requester.number], CUT_OFF)
            return
        if verdict is not Verdict.DEAD:
            await self._crash([victim], f"the node did not answer node{requester.number} in time")
        await self._confirm(requester, request)

    async def _confirm(self, requester: Member, request: Fence) -> None:
        """Answer, and hold back the victim's next boot until the requester has recorded that."""
        node, victim = requester.number, request.node
        if self._arbiter.has_locks(node):  # else the requester has died meanwhile
            self._arbiter.confirmed(node, victim)
        requester.virtual.fence.post(Fenced(request.id))
        is_unrecorded = partial(self._arbiter.is_unrecorded, victim)
        if not await self._pausing.wait_within(RECORD_S, lambda: not is_unrecorded()):
            logger.warning("node%d does not report that it has fenced node%d", node, victim)
            self._on_recorded(node, victim)
