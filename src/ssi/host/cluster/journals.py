# SPDX-License-Identifier: GPL-2.0-or-later
"""Each node needs a journal of the root. One node at a time adds journals, or too many arise."""

from __future__ import annotations

from collections.abc import Mapping

from ssi.common.hostmessages import AddJournals, NeedJournal
from ssi.host.cluster.member import Member


class Journals:
    """The orders to add journals, and the nodes that wait for a journal."""

    def __init__(self, members: Mapping[int, Member]) -> None:
        self._members = members
        self._maker: Member | None = None
        self._waiting: set[int] = set()

    @property
    def are_awaited(self) -> bool:
        """Whether a node is adding journals."""
        return self._maker is not None and not self._maker.trouble

    def ask_for(self, count: int) -> None:
        """Have a mounted node add journals until the root has `count`."""
        mounted = [node for node, one in self._members.items() if one.phase in {"mounted", "ready"}]
        if mounted and not self._maker:
            self._maker = self._members[min(mounted)]
            self._maker.virtual.line.post(AddJournals(count))

    def on_need(self, _: NeedJournal, member: Member) -> None:
        """A node has found no free journal."""
        self._waiting.add(member.number)
        self.ask_for(len(self._members))

    def retry(self, member: Member) -> None:
        """Order the waiting nodes to mount again: `member` has added journals, or has died."""
        if member is self._maker:
            self._maker = None
        for node in self._waiting & self._members.keys():
            self._members[node].virtual.line.post(AddJournals(0))
        self._waiting.clear()
