# SPDX-License-Identifier: GPL-2.0-or-later
"""The faults of `ssi fault`, which the cluster survives. This module does no I/O."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ssi.common.errors import UsageError
from ssi.common.hostmessages import NodeFaults
from ssi.common.nodes import parse_node
from ssi.common.wire import Value
from ssi.host.durations import SECOND_US, UNITS_US, parse_duration_us
from ssi.host.net.faults import Faults, parse_delay, parse_faults, render_faults

MAX_SKEW_US = 10_000 * UNITS_US["d"]


class Injected(Value):
    """The faults of the test network and of the nodes; without arguments: none."""

    network: Faults = dataclasses.field(default_factory=Faults)
    nodes: Mapping[int, NodeFaults] = dataclasses.field(default_factory=dict)

    def of(self, node: int) -> NodeFaults:
        """Return the faults of a node."""
        return self.nodes.get(node, NodeFaults())

    def after(self, words: Sequence[str]) -> Injected:
        """Return the faults after a command such as ``skew 2 30s``; raises UsageError."""
        changes: dict[str, Any]
        match list(words):
            case ["heal"]:
                return Injected()
            case ["partition" | "cut" | "drop" | "delay", *_]:
                return Injected(parse_faults(words, self.network), self.nodes)
            case ["pause" | "resume" as verb, _]:
                changes = {"paused": verb == "pause"}
            case ["skew", _, time]:
                changes = {"skew_s": _parse_skew(time)}
            case ["disk", _, "fail" | "ok" as state]:
                changes = {"disk_fails": state == "fail", "disk_delay_ms": 0}
            case ["disk", _, "slow", time]:
                changes = {"disk_fails": False, "disk_delay_ms": _parse_slowness(time)}
            case _:
                raise UsageError(f"{' '.join(words)!r} is no fault", hint="see `ssi fault -h`")
        node = parse_node(words[1])
        changed = dataclasses.replace(self.of(node), **changes)
        return Injected(self.network, {**self.nodes, node: changed})

    def render(self) -> Iterator[str]:
        """Yield a line for each fault."""
        if self.network != Faults():
            yield from (f"test network: {line}" for line in render_faults(self.network))
        for node, faults in sorted(self.nodes.items()):
            if faults.paused:
                yield f"node{node}: paused"
            if faults.skew_s:
                yield f"node{node}: clock {faults.skew_s:+.12g}s"
            if faults.disk_fails:
                yield f"node{node}: disk fails"
            if faults.disk_delay_ms:
                yield f"node{node}: disk slow {faults.disk_delay_ms}ms"


def find_node(words: Sequence[str]) -> int:
    """Return the node whose boot a valid command is for; 0 if it is for the network."""
    return parse_node(words[1]) if words[0] in {"pause", "resume", "skew", "disk"} else 0


def _parse_skew(text: str) -> float:
    units = "ms", "s", "m", "h", "d"
    skew_us = parse_duration_us(text, units, bare="s", digits=(10, 6), signed=True)
    if skew_us is not None and abs(skew_us) <= MAX_SKEW_US:
        return round(skew_us / SECOND_US, 9)
    raise UsageError(f"{text!r} is not a skew", hint="such as 30s, -500ms, 2h or 0; 10000d at most")


def _parse_slowness(text: str) -> int:
    delay_us, jitter_us = parse_delay(text)
    if jitter_us or delay_us % 1000:
        raise UsageError(f"{text!r} is not a disk's delay", hint="whole milliseconds, such as 50ms")
    return delay_us // 1000
