# SPDX-License-Identifier: GPL-2.0-or-later
"""The mirrored root: which halves are whole, and which storage node leads."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

from ssi.common import wire
from ssi.common.half import STORAGE_NODES, Half
from ssi.common.wire import Message
from ssi.node.state.view import View


@dataclasses.dataclass(frozen=True, slots=True)
class Mirror:
    """The fields name nodes by their boot IDs, so a confirmed death needs no operation here."""

    offered: Mapping[str, Half] = dataclasses.field(default_factory=dict)
    """The halves as their nodes found them at boot."""
    whole: tuple[str, ...] = ()
    """The nodes whose halves have all acknowledged writes; the first living node leads."""
    users: frozenset[str] = frozenset()
    """The nodes that have mounted the root."""

    def list_whole(self, view: View) -> list[int]:
        """Return the living nodes with a whole half, the leader first."""
        living = find_living(view)
        return [living[boot] for boot in self.whole if boot in living]

    def find_leader(self, view: View) -> int | None:
        """Return the node that runs the mirror."""
        return next(iter(self.list_whole(view)), None)

    def is_lost(self, view: View) -> bool:
        """Tell whether the last whole half has gone."""
        return bool(self.whole) and not self.list_whole(view)

    def apply(self, message: Message, view: View) -> Mirror:
        """Return the mirror after an operation, or raise ProtocolError."""
        verb = wire.get_word(message, "do", ("offer", "mount", "unmount", "whole"))
        boot, living = wire.get_text(message, "boot"), find_living(view)
        if boot not in living:
            return self
        if verb == "offer":
            offered = {one: half for one, half in self.offered.items() if one in living}
            offered.setdefault(boot, wire.get(message, "half", Half))
            first = _choose_first({one: offered[one] for one in living if one in offered})
            return dataclasses.replace(self, offered=offered, whole=self.whole or first)
        if verb == "whole":
            if living[boot] != self.find_leader(view):
                return self
            return dataclasses.replace(self, whole=(boot, *wire.get_texts(message, "others")))
        users = self.users | {boot} if verb == "mount" else self.users - {boot}
        return dataclasses.replace(self, users=users.intersection(living))


def find_living(view: View) -> dict[str, int]:
    """Return the living nodes by their boot IDs, the lowest node first."""
    return {view.boot_of(node): node for node in sorted(view.alive)}


def _choose_first(offered: Mapping[str, Half]) -> tuple[str, ...]:
    """Return the first leader of a life, once no absent half can be newer."""
    best = max(offered, key=offered.__getitem__)
    is_new = all(half.blank for half in offered.values())
    is_best = len(offered) == len(STORAGE_NODES) and (offered[best].in_sync or is_new)
    return (best,) if is_best or offered[best].alone else ()
