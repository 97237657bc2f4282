# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes of a group or a session on all nodes, and the order of their moves."""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Mapping

from ssi.common import wire
from ssi.common.errors import NodeLost
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.migration.threads import has_lost_first
from ssi.node.process.caller import MAX_PID
from ssi.node.process.descriptors import list_others
from ssi.node.process.jobcontrol import group_of, list_people, parent_of, session_of
from ssi.node.process.places import Places


class Kind(enum.StrEnum):
    """The kind of a set of processes."""

    GROUP = "process group"
    SESSION = "session"


_NUMBER_OF = {Kind.GROUP: group_of, Kind.SESSION: session_of}


def put_in_order(parents: Mapping[int, int], leader: int) -> list[int]:
    """Return the keys, which are processes: the leader, then no child before its parent.

    An arriving process then finds its parent and its group on the target.
    """

    def depth(pid: int) -> int:
        above = [pid]
        while (parent := parents[above[-1]]) in parents and parent not in above:
            above.append(parent)
        return len(above)

    return sorted(parents, key=lambda pid: (pid != leader, depth(pid), pid))


class Members:
    """Finds the processes of a group or session on all nodes, and reports the local processes."""

    def __init__(self, cluster: Cluster, asking: Asking, places: Places, ics: Ics) -> None:
        self._cluster = cluster
        self._asking = asking
        self._places = places
        ics.serve("members", self._answer)

    async def find(self, kind: Kind, number: int) -> list[int]:
        """Return the PIDs of a group's or a session's processes, in the order to move them."""
        state = await self._cluster.wait_known()
        found = await asyncio.gather(
            *(self._ask(node, kind, number) for node in sorted(state.view.alive))
        )
        parents = {pid: parent for own in found for pid, parent in own.items()}
        return put_in_order(parents, number)

    async def _ask(self, node: int, kind: Kind, number: int) -> dict[int, int]:
        try:
            words = {"kind": kind, "number": number}
            answer = await self._asking.ask(node, "members", words)
        except NodeLost:
            return {}  # the node's processes are lost as well
        return {
            wire.get_int(one, "pid", 1, MAX_PID): wire.get_int(one, "parent", 0, MAX_PID)
            for one in wire.get_objects(answer, "members")
        }

    async def _answer(self, call: Call) -> Message:
        number_of = _NUMBER_OF[Kind(wire.get_word(call.body, "kind", list(Kind)))]
        number = wire.get_int(call.body, "number", 1, MAX_PID)
        people = set(list_people())
        # A process whose first thread has ended shows no program, and so is not among the people.
        people.update([pid for pid in list_others(0) if pid not in people and has_lost_first(pid)])
        return {
            "members": [
                {"pid": pid, "parent": parent_of(pid)} for pid in people
                if number_of(pid) == number and not self._places.only_holds_pid(pid)
            ]
        }  # fmt: skip
