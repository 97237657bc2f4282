# SPDX-License-Identifier: GPL-2.0-or-later
"""The faults of a run, as a pure function of the seed."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Iterator

from soak.admission import DEATHS
from soak.history import NODES

KINDS = ("crash", "stop", "ssid", "porter", "partition", "loss", "delay", "pause")
ENDS_DAEMON = DEATHS | {"ssid", "porter"}
PAIRS = 3
"""The pairs among each `len(KINDS)` rounds."""


@dataclasses.dataclass(frozen=True)
class Step:
    """A fault to cause."""

    kind: str
    node: int
    after_s: float
    """The time from the round's start."""
    strength: float
    """From 0 to 1: how long a pause lasts, how many frames are lost, how late they are."""

    @property
    def drains(self) -> bool:
        """Whether `ssi drain` precedes a stop; the node then boots with its cordon."""
        return self.kind == "stop" and self.strength < 0.7


def spared_node(seed: int) -> int:
    """Return the node whose daemons live through the run, so that a leak can show."""
    return NODES[(seed + 1) % len(NODES)]


def is_survivable(first: Step, second: Step, disks: int) -> bool:
    """Return whether two faults leave the root, and leave no doubt about which nodes survive."""
    kinds = {first.kind, second.kind}
    if first.node == second.node or kinds == {"stop"}:
        return False
    if "partition" in kinds and kinds <= DEATHS | {"pause"}:
        return False
    return not (disks == 2 and kinds <= DEATHS and {first.node, second.node} == {1, 2})


def plan_rounds(seed: int, disks: int) -> Iterator[tuple[Step, ...]]:
    """Yield rounds of one or two faults for ever; each kind has its turn before any repeats."""
    chance = random.Random(seed)

    def draw(kind: str, after_s: float) -> Step:
        nodes = [n for n in NODES if kind not in ENDS_DAEMON or n != spared_node(seed)]
        return Step(kind, chance.choice(nodes), after_s, chance.random())

    while True:
        paired = chance.sample(KINDS, PAIRS)
        for kind in chance.sample(KINDS, len(KINDS)):
            steps = [draw(kind, chance.uniform(2, 8))]
            while kind in paired and len(steps) == 1:
                second = draw(chance.choice(KINDS), steps[0].after_s + chance.uniform(0, 4))
                if is_survivable(steps[0], second, disks):
                    steps.append(second)
            yield tuple(steps)
