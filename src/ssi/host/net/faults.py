# SPDX-License-Identifier: GPL-2.0-or-later
"""Faults of the virtual network: partitions, and lost, delayed, reordered or duplicated frames."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Annotated, Any, Self

from ssi.common import wire
from ssi.common.durations import parse_duration_us
from ssi.common.errors import ProtocolError, UsageError
from ssi.common.hostmessages import NodeOrZero
from ssi.common.nodes import NodeNumber, fold_nodes, parse_node, parse_nodes
from ssi.common.tagged import Tagged

LONGEST_DELAY_US = 60_000_000
PPM = 1_000_000

Ppm = Annotated[int, range(PPM + 1)]
DelayUs = Annotated[int, range(LONGEST_DELAY_US + 1)]
Pair = tuple[NodeOrZero, NodeOrZero]
ALL: Pair = (0, 0)
"""The pair that represents every pair without an entry of its own."""


class LinkFault(wire.Record):
    """The faults that affect frames from one node to another."""

    drop_ppm: Ppm = 0
    delay_us: DelayUs = 0
    jitter_us: DelayUs = 0
    reorder_ppm: Ppm = 0
    duplicate_ppm: Ppm = 0

    def dump(self) -> dict[str, int]:
        """Return the fields as `--json` prints them: the optional ones only if they are set."""
        return {key: value for key, value in vars(self).items() if value or key not in _OPTIONAL}


_OPTIONAL = {"reorder_ppm", "duplicate_ppm"}


class FaultChange(Tagged):
    """The base class of changes to a set of faults. Each kind is a direct subclass."""

    @staticmethod
    def load(message: wire.Message) -> FaultChange:
        """Return the change in `message`, or raise SsiError."""
        kinds = {kind.KIND: kind for kind in FaultChange.__subclasses__()}
        return wire.load(kinds[wire.get_word(message, Tagged.TAG, kinds)], message)


class Heal(FaultChange, kind="heal"):
    """Remove all faults."""


class Partition(FaultChange, kind="partition"):
    """Let frames pass only inside a group."""

    groups: tuple[frozenset[NodeNumber], ...]

    def __post_init__(self) -> None:
        check_groups(self.groups)


class CutLink(FaultChange, kind="cut"):
    """Drop all frames from the first node to the second, but not in the other direction."""

    pair: tuple[NodeNumber, NodeNumber]

    def __post_init__(self) -> None:
        _check_pair(self.pair)


class DropFrames(FaultChange, kind="drop"):
    """Drop some frames, in both directions."""

    pair: Pair
    drop_ppm: Ppm

    def __post_init__(self) -> None:
        _check_pair(self.pair)


class ReorderFrames(FaultChange, kind="reorder"):
    """Hold back some frames so that later ones overtake them, in both directions."""

    pair: Pair
    ppm: Ppm

    def __post_init__(self) -> None:
        _check_pair(self.pair)


class DuplicateFrames(FaultChange, kind="duplicate"):
    """Deliver some frames twice, in both directions."""

    pair: Pair
    ppm: Ppm

    def __post_init__(self) -> None:
        _check_pair(self.pair)


class DelayFrames(FaultChange, kind="delay"):
    """Delay each frame, in both directions."""

    pair: Pair
    delay_us: DelayUs
    jitter_us: DelayUs

    def __post_init__(self) -> None:
        _check_pair(self.pair)


class Faults(wire.Value):
    """All faults of a network. `Faults()` means no faults.

    Frames pass only inside one of `groups`; the unlisted nodes form one more group.
    """

    groups: tuple[frozenset[int], ...] = ()
    links: Mapping[Pair, LinkFault] = dataclasses.field(default_factory=dict)

    def link(self, pair: Pair) -> LinkFault:
        """Return the fault for frames from the first to the second node of `pair`."""
        return self.links.get(pair) or self.links.get(ALL) or LinkFault()

    def after(self, change: FaultChange) -> Faults:  # noqa: PLR0911 - a case for each kind
        """Return the faults after a change of the network."""
        match change:
            case Heal():
                return Faults()
            case Partition(groups):
                return Faults(groups, self.links)
            case CutLink(pair):
                return self.with_pairs([pair], drop_ppm=PPM)
            case DropFrames(pair, drop_ppm):
                return self.with_link(pair, drop_ppm=drop_ppm)
            case ReorderFrames(pair, ppm):
                return self.with_link(pair, reorder_ppm=ppm)
            case DuplicateFrames(pair, ppm):
                return self.with_link(pair, duplicate_ppm=ppm)
            case DelayFrames(pair, delay_us, jitter_us):
                return self.with_link(pair, delay_us=delay_us, jitter_us=jitter_us)
        raise TypeError(change)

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

    def dump(self) -> dict[str, Any]:
        """Return the faults in the format of `load`."""
        return {
            "groups": [sorted(group) for group in self.groups],
            "links": [
                {"pair": list(pair), **fault.dump()} for pair, fault in sorted(self.links.items())
            ],
        }

    @classmethod
    def load(cls, body: object) -> Self:
        """Parse faults from a socket or a file; anything unexpected is a ProtocolError."""
        table = _table(body, {"groups", "links"})
        groups = wire.get(table, "groups", Sequence[frozenset[NodeNumber]])
        links = dict(map(_link, wire.get_objects(table, "links")))
        try:
            return cls(check_groups(groups), links)
        except UsageError as error:
            raise ProtocolError(str(error)) from error


# ---- parsing user input ----

_BY_SHARE: Mapping[str, Callable[[Pair, int], FaultChange]] = {
    kind.KIND: kind for kind in (DropFrames, ReorderFrames, DuplicateFrames)
}


def parse_net_change(arguments: Sequence[str]) -> FaultChange:
    """Parse a command such as ``drop 1 2 10%`` or ``heal``; raises UsageError."""
    match list(arguments):
        case ["partition", *groups] if groups:
            return Partition(tuple(map(parse_nodes, groups)))
        case ["cut", sender, receiver]:
            return CutLink(parse_pair([sender, receiver]))
        case ["drop" | "reorder" | "duplicate" as verb, *where, amount]:
            return _BY_SHARE[verb](parse_pair(where), parse_drop(amount))
        case ["delay", *where, time]:
            return DelayFrames(parse_pair(where), *parse_delay(time))
        case ["heal"]:
            return Heal()
    raise UsageError(
        f"{' '.join(arguments)!r} is not a valid network fault",
        hint="examples: `partition 1,2 3`, `cut 1 2`, `drop 1 2 10%`, `delay all 50ms±10ms`, "
        "`heal`, `show`",
    )


def check_groups(groups: Sequence[frozenset[int]]) -> tuple[frozenset[int], ...]:
    """Return `groups`, or raise UsageError when a group is empty or a node is in two groups."""
    seen: set[int] = set()
    for group in groups:
        if not group:
            raise UsageError("a group of the partition has no nodes")
        if seen & group:
            raise UsageError(f"node {fold_nodes(seen & group)} is in two groups")
        seen |= group
    return tuple(groups)


def parse_pair(arguments: Sequence[str]) -> Pair:
    """Parse a pair of nodes, such as ``1 2``, or ``all``."""
    match list(arguments):
        case ["all"]:
            return ALL
        case [first, second]:
            pair = parse_node(first), parse_node(second)
            if pair[0] == pair[1]:
                raise UsageError(
                    f"{first} and {second} are the same node", hint="give two nodes, or `all`"
                )
            return pair
    raise UsageError(
        f"{' '.join(arguments)!r} is not a pair of nodes", hint="give two nodes, or `all`"
    )


def parse_drop(text: str) -> int:
    """Convert a percentage, such as ``10%`` or ``0.5``, to parts per million."""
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
        f"{whole!r} is not a delay",
        hint="write for example 50ms, 1.5s or 50ms±10ms; the limit is 60 s",
    )


# ---- output for users ----


def render_faults(faults: Faults) -> list[str]:
    """Return lines that describe the injected faults."""
    lines = [f"partition {' | '.join(map(fold_nodes, faults.groups))}"] if faults.groups else []
    for pair, fault in sorted(faults.links.items()):
        # Faults are set in both directions: print one line per pair unless the directions differ.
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
    shares = {
        "drop": fault.drop_ppm,
        "reorder": fault.reorder_ppm,
        "duplicate": fault.duplicate_ppm,
    }
    parts = [f"{verb} {ppm * 100 / PPM:g}%" for verb, ppm in shares.items() if ppm]
    if fault.delay_us or fault.jitter_us:
        jitter = f"±{fault.jitter_us / 1000:g}ms" if fault.jitter_us else ""
        parts.append(f"delay {fault.delay_us / 1000:g}ms{jitter}")
    return ", ".join(parts) or "no fault"


# ---- checking received JSON ----


def _table(body: object, keys: set[str]) -> dict[str, Any]:
    if not isinstance(body, dict) or body.keys() - _OPTIONAL != keys:
        raise ProtocolError(f"faults: not an object with {', '.join(sorted(keys))}")
    return body


def _check_pair(pair: Pair) -> None:
    if pair != ALL and (pair[0] == pair[1] or 0 in pair):
        raise ProtocolError(f"faults: {list(pair)} is not a pair of nodes")


def _link(body: object) -> tuple[Pair, LinkFault]:
    table = _table(body, {"pair", "drop_ppm", "delay_us", "jitter_us"})
    pair = wire.get(table, "pair", Pair)
    _check_pair(pair)
    return pair, wire.load(LinkFault, table)
