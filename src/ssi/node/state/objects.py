# SPDX-License-Identifier: GPL-2.0-or-later
"""Objects that several nodes use: on which node each is, the same on every member.

When a life of a node is over, an heir makes anew what it had (porter/taking.py); until then nobody
has its names. FIFOs are free at once, for who uses them.
"""

from __future__ import annotations

import dataclasses
import enum
import re
import zlib
from collections.abc import Mapping

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Message
from ssi.node.state.view import View


class Table(enum.StrEnum):
    """What there is: of each kind the homes of all, by their names."""

    FIFO = "fifo"
    """Those that are open, by their files (rootfiles.py)."""
    GATHERING = "gathering"
    """FIFOs whose home has taken over from a dead one, and has not got all ends yet."""
    QUEUE = "queue"
    """POSIX message queues, by their names as in an URL."""
    KEY = "key"
    """Objects of System V IPC that have one."""
    MOVED = "moved"
    """Objects of System V IPC whose first home is dead: of others the identifier tells."""
    RANGE = "range"
    """Of identifiers of System V IPC: the life of a node that gives them, until it is taken."""
    TAKER = "taker"
    """Who makes anew what a life had that is over, until that is done; by its boot ID."""
    HEIR = "heir"
    """Who has taken what a life had that is over: the oldest first."""


_FILE = r"[0-9a-f]{1,2}(-[0-9a-f]{8}){1,8}"
_NAMES = {
    Table.FIFO: _FILE, Table.GATHERING: _FILE,
    Table.QUEUE: r"(?=.{1,765}$)([A-Za-z0-9_.~-]|%[0-9A-F]{2})+",
    Table.KEY: r"[012]-[0-9a-f]{8}", Table.MOVED: r"[012]-[0-9]{1,10}",
    Table.RANGE: r"[1-9][0-9]{0,2}|10[01][0-9]|102[0-3]",
    Table.TAKER: r".+", Table.HEIR: r".+",
}  # fmt: skip

MOST = dict.fromkeys(Table, 2000) | {Table.QUEUE: 1000, Table.HEIR: 64}
"""At once: with their homes all of them fit one message of corosync."""

FREE_AT_ONCE = {Table.FIFO, Table.GATHERING, Table.TAKER}
"""A dead node's go to the next who claims them."""
INHERITED = (Table.QUEUE, Table.KEY, Table.MOVED)


def check_name(table: Table, name: str) -> str:
    """Return `name` if it may be in a table, else raise ProtocolError."""
    if not re.fullmatch(_NAMES[table], name):
        raise ProtocolError(f"{name!r:.80} is no name of a {table}")
    return name


@dataclasses.dataclass(frozen=True, slots=True)
class Home:
    """A node, in one of its lives."""

    node: NodeNumber
    boot: str

    @property
    def owner(self) -> int:
        """What porters call it."""
        return zlib.crc32(self.boot.encode()) & 0xFFFFFF00 | self.node

    def is_alive(self, view: View) -> bool:
        """Tell whether this life of the node has not ended."""
        return self.node in view.alive and view.boot_of(self.node) == self.boot


Homes = Mapping[str, Home]


@dataclasses.dataclass(frozen=True, slots=True)
class Objects:
    """All that is known of them."""

    homes: Mapping[Table, Homes] = dataclasses.field(
        default_factory=lambda: {table: {} for table in Table}
    )

    def list_dead(self, view: View) -> list[Home]:
        """Return the lives that are over, and whose objects nobody has taken yet."""
        return [home for home in self.homes[Table.RANGE].values() if not home.is_alive(view)]

    def is_moving(self, table: Table, name: str, view: View) -> bool:
        """Tell whether an object's home is dead, and an heir may make it anew."""
        return table not in FREE_AT_ONCE and self.homes[table].get(name) in self.list_dead(view)

    def follow(self, home: Home, view: View) -> Home | None:
        """Return who has now what `home` had: it may be dead and not taken yet; None: nobody."""
        while not home.is_alive(view) and home not in self.homes[Table.RANGE].values():
            if home.boot not in self.homes[Table.HEIR]:
                return None
            home = self.homes[Table.HEIR][home.boot]
        return home

    def apply(self, message: Message, view: View) -> Objects:
        """Return what an operation makes of them. One that cannot be done changes nothing."""
        home, operation = wire.load(Home, message), wire.get_text(message, "do")
        if operation == "take":
            return self._take(message, home, view)
        table = Table(wire.get_word(message, "table", list(Table)))
        name = check_name(table, wire.get_text(message, "name"))
        match operation:
            case "claim":
                return self._claim(table, name, home, view)
            case "release":
                if self.homes[table].get(name) != home:
                    return self
                homes = {one: at for one, at in self.homes[table].items() if one != name}
                return Objects({**self.homes, table: homes})
            case _:
                raise ProtocolError(f"unknown operation {operation!r:.40}")

    def _claim(self, table: Table, name: str, home: Home, view: View) -> Objects:
        known = self.homes[table]
        has = known.get(name)
        if has is None:
            is_free = len(known) < MOST[table]
        else:
            is_free = not has.is_alive(view) and not self.is_moving(table, name, view)
        if not is_free or not home.is_alive(view):
            return self
        homes = {**self.homes, table: {**known, name: home}}
        if has and table is Table.FIFO:
            homes[Table.GATHERING] = {**homes[Table.GATHERING], name: home}
        return Objects(homes)

    def _take(self, message: Message, heir: Home, view: View) -> Objects:
        """`heir` has made anew what could be, of all that dead ones had."""
        named = [wire.load(Home, one) for one in wire.get_objects(message, "dead")]
        takers, over = self.homes[Table.TAKER], self.list_dead(view)
        dead = [one for one in named if one in over and takers.get(one.boot) == heir]
        made = wire.get_object(message, "made")
        if not dead:
            return self

        def list_left(table: Table) -> Homes:
            return {name: at for name, at in self.homes[table].items() if at not in dead}

        homes = {**self.homes, Table.RANGE: list_left(Table.RANGE)}
        for table in INHERITED:
            names = [check_name(table, name) for name in wire.get_texts(made, table)]
            homes[table] = {**dict.fromkeys(names[: MOST[table]], heir), **list_left(table)}
        left = [one.boot for one in over if one not in dead]
        homes[Table.TAKER] = {boot: at for boot, at in takers.items() if boot in left}
        heirs = {**self.homes[Table.HEIR], **dict.fromkeys((one.boot for one in dead), heir)}
        homes[Table.HEIR] = dict([*heirs.items()][-MOST[Table.HEIR] :])
        return Objects(homes)
