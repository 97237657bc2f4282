# SPDX-License-Identifier: GPL-2.0-or-later
"""Faults of the virtual network: partitions, dropped frames and delays."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Annotated, Any, Self

from ssi.common import wire
from ssi.common.errors import ProtocolError, UsageError
from ssi.common.hostmessages import NodeOrZero
from ssi.common.nodes import NodeNumber, fold_nodes, parse_node, parse_nodes
from ssi.host.durations import parse_duration_us

LONGEST_DELAY_US = 60_000_000
PPM = 1_000_000

Pair = tuple[int, int]
ALL: Pair = (0, 0)
"""The pair that stands for every pair without an entry of its own."""


class LinkFault(wire.Record):
    """The loss and delay of frames from one node to another."""

    drop_ppm: Annotated[int, range(PPM + 1)] = 0
    delay_us: Annotated[int, range(LONGEST_DELAY_US + 1)] = 0
    jitter_us: Annotated[int, range(LONGEST_DELAY_US + 1)] = 0


class Faults(wire.Value):
    """All faults of a network; without arguments: none.

    Frames pass only inside one of `groups`; the unlisted nodes form one more group.
    """

    groups: tuple[frozenset[int], ...] = ()
    links: Mapping[Pair, LinkFault] = dataclasses.field(default_factory=dict)

    def link(self, pair: Pair) -> LinkFault:
        """Return the fault for frames from the first to the second node of `pair`."""
        return self.links.get(pair) or self.links.get(ALL) or LinkFault()

    def with_link(self, pair: Pair, **change: int) -> Self:
        """Return the faults with `change` on `pair` (both directions); ALL: on all pairs."""
        pairs = {*self.links, ALL} if pair == ALL else {pair, pair[::-1]}
        return self.with_pairs(pairs, **change)

    def with_pairs(self, pairs: Collection[Pair], **change: int) -> Self:
        """Return the faults with `change` from the first to the second node of each pair."""
        links = {each: dataclasses.replace(self.link(each), **change) for each in pairs}
        merged = {**self.links, **links}
        default = merged.get(ALL, LinkFault())
        # Drop entries that only repeat the default for all pairs.
        links = {p: f for p, f in merged.items() if f != (LinkFault() if p == ALL else default)}
        return dataclasses.replace(self, links=links)

    def to_json(self) -> dict[str, Any]:
        """Return the faults in the format of `from_json`."""
        return {
            "groups": [sorted(group) for group in self.groups],
            "links": [
                {"pair": list(pair), **dataclasses.asdict(fault)}
                for pair, fault in sorted(self.links.items())
            ],
        }

    @classmethod
    def from_json(cls, body: object) -> Self:
        """Parse faults from a socket or a file; anything unexpected is a ProtocolError."""
        table = _table(body, {"groups", "links"})
        groups = wire.get(table, "groups", Sequence[frozenset[NodeNumber]])
        links = dict(map(_link, wire.get_objects(table, "links")))
        try:
            return cls(check_groups(groups), links)
        except UsageError as error:
            raise ProtocolError(str(error)) from error


# ---- parsing user input ----


def parse_faults(arguments: Sequence[str], faults: Faults) -> Faults:
    """Return `faults` after a command such as ``drop 1 2 10%`` or ``heal``; raises UsageError."""
    match list(arguments):
        case ["partition", *groups] if groups:
            return Faults(check_groups([*map(parse_nodes, groups)]), faults.links)
        case ["cut", sender, receiver]:
            return faults.with_pairs([parse_pair([sender, receiver])], drop_ppm=PPM)
        case ["drop", *where, amount]:
            return faults.with_link(parse_pair(where), drop_ppm=parse_drop(amount))
        case ["delay", *where, time]:
            pair, (delay_us, jitter_us) = parse_pair(where), parse_delay(time)
            return faults.with_link(pair, delay_us=delay_us, jitter_us=jitter_us)
        case ["heal"]:
            return Faults()
    raise UsageError(
        f"{' '.join(arguments)!r} is no fault of a network",
        hint="partition 1,2 3 · cut 1 2 · drop 1 2 10% · delay all 50ms±10ms · heal · show",
    )


def check_groups(groups: Sequence[frozenset[int]]) -> tuple[frozenset[int], ...]:
    """Return `groups`, or raise UsageError when a group is empty or a node is in two groups."""
    seen: set[int] = set()
    for group in groups:
        if not group:
            raise UsageError("a group without nodes")
        if seen & group:
            raise UsageError(f"node {fold_nodes(seen & group)} is in two groups")
        seen |= group
    return tuple(groups)


def parse_pair(arguments: Sequence[str]) -> Pair:
    """Return the pair that ``1 2`` or ``all`` names."""
    match list(arguments):
        case ["all"]:
            return ALL
        case [first, second]:
            pair = parse_node(first), parse_node(second)
            if pair[0] == pair[1]:
                raise UsageError(
                    f"{first} and {second} are one node", hint="name two nodes, or all"
                )
            return pair
    raise UsageError(
        f"{' '.join(arguments)!r} is not a pair of nodes", hint="name two nodes, or all"
    )


def parse_drop(text: str) -> int:
    """Return the parts in a million that ``10%`` or ``0.5`` (percent) says."""
    matched = re.fullmatch(r"(\d{1,3}(?:\.\d{1,4})?)%?", text, re.ASCII)
    if not matched or float(matched[1]) > 100:
        raise UsageError(f"{text!r} is not a percentage", hint="write 0 to 100, such as 10%")
    return round(float(matched[1]) * PPM / 100)


def parse_delay(text: str) -> tuple[int, int]:
    """Return delay and jitter in microseconds: ``50``, ``1.5s``, ``50ms±10ms``, ``50+-10``."""
    delay, sign, jitter = text.replace("+-", "±").replace("+/-", "±").partition("±")
    return _microseconds(delay, text), _microseconds(jitter, text) if sign else 0


def _microseconds(text: str, whole: str) -> int:
    time_us = parse_duration_us(text, ("us", "ms", "s"), bare="ms", digits=(8, 3))
    if time_us is not None and round(time_us) <= LONGEST_DELAY_US:
        return round(time_us)
    raise UsageError(
        f"{whole!r} is not a delay", hint="such as 50ms, 1.5s or 50ms±10ms; 60 s at most"
    )


# ---- output for users ----


def render_faults(faults: Faults) -> list[str]:
    """Return lines that describe the injected faults."""
    lines = [f"partition {' | '.join(map(fold_nodes, faults.groups))}"] if faults.groups else []
    for pair, fault in sorted(faults.links.items()):
        # Faults are set in both directions: one line a pair unless the directions differ.
        if pair[0] > pair[1] and faults.links.get(pair[::-1]) == fault:
            continue
        lines.append(f"{_name(pair, faults)}: {_render_link(fault)}")
    return lines or ["no faults"]


def _name(pair: Pair, faults: Faults) -> str:
    if pair == ALL:
        return "all"
    arrow = "-" if faults.links.get(pair[::-1]) == faults.links[pair] else "→"
    return f"{pair[0]}{arrow}{pair[1]}"


def _render_link(fault: LinkFault) -> str:
    parts = []
    if fault.drop_ppm:
        parts.append(f"drop {fault.drop_ppm * 100 / PPM:g}%")
    if fault.delay_us or fault.jitter_us:
        jitter = f"±{fault.jitter_us / 1000:g}ms" if fault.jitter_us else ""
        parts.append(f"delay {fault.delay_us / 1000:g}ms{jitter}")
    return ", ".join(parts) or "no fault"


# ---- checking received JSON ----


def _table(body: object, keys: set[str]) -> dict[str, Any]:
    if not isinstance(body, dict) or body.keys() != keys:
        raise ProtocolError(f"faults: not an object with {', '.join(sorted(keys))}")
    return body


def _link(body: object) -> tuple[Pair, LinkFault]:
    table = _table(body, {"pair", "drop_ppm", "delay_us", "jitter_us"})
    pair = wire.get(table, "pair", tuple[NodeOrZero, NodeOrZero])
    if pair != ALL and (pair[0] == pair[1] or 0 in pair):
        raise ProtocolError(f"faults: {list(pair)} is not a pair of nodes")
    return pair, wire.load(LinkFault, table)
