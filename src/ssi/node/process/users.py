# SPDX-License-Identifier: GPL-2.0-or-later
"""The nodes that use a ghost's descriptors: the body's node, and nodes that the body has left.

On a node that the body has left, its children may still have descriptors that lead to the ghost.
So the ghost closes a descriptor only when no process on any node uses the descriptor.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection

from ssi.common import wire
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message

MAX_FD = 2**20


@dataclasses.dataclass(slots=True)
class Users:
    """The users of one ghost's descriptors."""

    closed: set[int] = dataclasses.field(default_factory=set)
    """The descriptors that the body has closed."""
    others: dict[int, set[int]] = dataclasses.field(default_factory=dict)
    """The descriptors still open on each node that the body has left."""
    ended: bool = False
    """The body has ended, and no process on its node uses a descriptor."""

    def dump(self) -> Message:
        """Return the state that the next ssid needs."""
        others = [{"node": node, "fds": sorted(fds)} for node, fds in self.others.items()]
        return {"closed": sorted(self.closed), "others": others, "ended": self.ended}

    @classmethod
    def load(cls, saved: Message) -> Users:
        """Read the saved users, or raise ProtocolError."""
        others = {
            wire.get_int(one, "node", 1, MAX_NODE): set(wire.get_ints(one, "fds", 0, MAX_FD))
            for one in wire.get_objects(saved, "others")
        }
        closed = set(wire.get_ints(saved, "closed", 0, MAX_FD))
        return cls(closed, others, wire.get_flag(saved, "ended"))

    @property
    def gone(self) -> bool:
        """Whether no process uses any descriptor any more."""
        return self.ended and not self.others

    def move(self, old: int, new: int, open_at_old: Collection[int]) -> None:
        """Record the body's move from `old` to `new`; `open_at_old` stay open on the source."""
        if open_at_old and old != new:
            self.others[old] = set(open_at_old)
        self.closed -= self.others.pop(new, set())

    def close(self, node: int, fd: int) -> bool:
        """Record that `node` has closed `fd`; return whether `fd` is unused now."""
        if node in self.others:
            self.others[node].discard(fd)
            if not self.others[node]:
                del self.others[node]
        else:
            self.closed.add(fd)
        return self._is_unused(fd)

    def lose(self, node: int) -> list[int]:
        """Record that `node` is dead; return the descriptors that are unused now."""
        return [fd for fd in self.others.pop(node, set()) if self._is_unused(fd)]

    def _is_unused(self, fd: int) -> bool:
        return (self.ended or fd in self.closed) and not any(
            fd in fds for fds in self.others.values()
        )
