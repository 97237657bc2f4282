# SPDX-License-Identifier: GPL-2.0-or-later
"""The checks of the daemons' sizes: pure functions, each of which yields its violations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from soak.admission import DEATHS, is_hit
from soak.history import NODES, Fault, Sample, clock

GROWTH_KB = {"ssid": 15_000, "porter": 1_500}
"""The most that a daemon may gain. Python's heap keeps megabytes because of fragmentation."""
SPARE_BLOCKS = 30_000
"""What an idle ssid may keep in its caches, and in its lists of the last 1,000 requests."""
SPARE_DESCRIPTORS = 16 + 2 * (len(NODES) - 1)
"""Devices, and two connections with each node: a daemon keeps them after their first use."""


def split_lives(samples: Iterable[Sample], faults: Sequence[Fault]) -> list[list[Sample]]:
    """Return the samples of each process: a PID may repeat after a boot."""
    lives: dict[tuple[int, str, int, int], list[Sample]] = {}
    for one in samples:
        boots = sum(
            f.kind in DEATHS and f.node == one.node and f.began < one.moment for f in faults
        )
        lives.setdefault((one.node, one.daemon, boots, one.pid), []).append(one)
    return list(lives.values())


def check_restarts(samples: Iterable[Sample], faults: Sequence[Fault]) -> Iterator[str]:
    """A daemon is replaced only after it was killed, or its node."""
    last: dict[tuple[int, str], Sample] = {}
    for one in samples:
        before = last.get((one.node, one.daemon), one)
        kinds = DEATHS | {one.daemon}
        struck = [fault for fault in faults if fault.began > before.moment]
        if one.pid != before.pid and not is_hit(struck, kinds, 0, one.moment, [one.node]):
            yield f"{one.daemon} of node{one.node} ended by itself before {clock(one.moment)}"
        last[one.node, one.daemon] = one


def check_memory(samples: Iterable[Sample], faults: Sequence[Fault]) -> Iterator[str]:
    """A busy daemon's growth is limited too, because a leak may end with the workload."""
    for life in split_lives(samples, faults):
        first, peak = life[0], max(one.kilobytes for one in life)
        if peak > first.kilobytes + GROWTH_KB[first.daemon]:
            name = f"{first.daemon} of node{first.node}"
            yield f"{name} has grown from {first.kilobytes} to {peak} KB"


def check_idle(before: Iterable[Sample], after: Iterable[Sample]) -> Iterator[str]:
    """An idle daemon has about as many descriptors and as much memory after the run as before."""
    earlier = {(one.node, one.daemon): one for one in before}
    for one in after:
        first, name = earlier[one.node, one.daemon], f"{one.daemon} of node{one.node}"
        if one.descriptors > first.descriptors + SPARE_DESCRIPTORS:
            yield f"{name} has {one.descriptors} descriptors, not {first.descriptors}"
        if one.kilobytes > first.kilobytes + GROWTH_KB[one.daemon]:
            yield f"{name} has {one.kilobytes} KB, not {first.kilobytes}"
        if one.blocks > first.blocks + SPARE_BLOCKS:
            yield f"{name} has {one.blocks} blocks, not {first.blocks}"
