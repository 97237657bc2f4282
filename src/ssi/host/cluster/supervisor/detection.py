# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's part in the ring: it judges silent nodes, and takes dead nodes out of the ring."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Collection, Mapping

from ssi.common import totem
from ssi.common.hostmessages import Heard
from ssi.common.nodes import find_slack, fold_nodes
from ssi.host.cluster.supervisor.fencing import Crash
from ssi.host.cluster.supervisor.member import Member
from ssi.host.cluster.supervisor.suspects import Suspects
from ssi.host.net.datagram import render_datagram
from ssi.host.net.switch import Switch
from ssi.host.uml.activity import Activity

logger = logging.getLogger(__name__)

AGAIN_S = 0.2
"""corosync drops a leave that comes at a bad moment."""
FRESH_S = 0.2
"""One sample of a node serves the reports of all witnesses, and must outlast a round."""


class Detection:
    """Carries out the decisions of `Suspects`. No ssid needs to run for a death's leave."""

    def __init__(
        self,
        suspects: Suspects,
        members: Mapping[int, Member],
        switch: Switch,
        crash: Crash,
        group: asyncio.TaskGroup,
    ) -> None:
        self._suspects = suspects
        self._members = members
        self._switch = switch
        self._crash = crash
        self._group = group
        self._died: set[int] = set()
        """The nodes that have ever died; those among the members have a new boot."""
        self._samples: dict[int, tuple[float, Activity]] = {}

    def died(self, node: int) -> None:
        """Have the other nodes form a ring without `node`, whose death is confirmed."""
        self._died.add(node)
        self._suspects.forget(node)
        self._group.create_task(self._take_out(node))

    def on_heard(self, message: Heard, witness: Member) -> None:
        """Judge the members of its ring that `witness` does not hear."""
        heard = frozenset(message.heard)
        missed = (set(witness.ring) & self._members.keys()) - heard - {witness.number}
        silent = {node: self._sample(node) for node in missed}
        # corosync also waits for a node that died before it was in a ring.
        gone = self._died - self._members.keys()
        for decision in self._suspects.report(witness.number, heard, silent, witness.read_clock()):
            if decision.why:
                logger.info(
                    "node%d misses node %s: killing node%d, as %s",
                    witness.number,
                    fold_nodes(missed),
                    decision.node,
                    decision.why,
                )
                self._group.create_task(self._crash([decision.node], decision.why))
            else:
                gone.add(decision.node)
        self._group.create_task(self._send_leave(witness, gone))

    def _sample(self, node: int) -> Activity:
        fresh_s = FRESH_S * find_slack(len(self._members))
        if node not in self._samples or time.monotonic() - self._samples[node][0] > fresh_s:
            activity = self._members[node].virtual.read_activity()
            self._samples[node] = time.monotonic(), activity
        return self._samples[node][1]

    async def _take_out(self, node: int) -> None:
        receivers = list(self._members.values())
        while receivers and node not in self._members:
            for receiver in receivers:
                await self._send_leave(receiver, {node})
            await asyncio.sleep(AGAIN_S * find_slack(len(receivers)))
            receivers = [member for member in self._members.values() if node in member.ring]

    async def _send_leave(self, receiver: Member, gone: Collection[int]) -> None:
        """Send a leave; it disturbs no working ring that lacks the nodes already."""
        node = receiver.number
        if gone:
            ring = 0 if set(gone).isdisjoint(receiver.ring) else receiver.ring_number
            leave = totem.render_leave(node, ring, gone)
            await self._switch.send(node, render_datagram(node, totem.PORT, leave))
