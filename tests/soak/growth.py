# SPDX-License-Identifier: GPL-2.0-or-later
"""The checks of the daemons' sizes: pure functions, each of which yields its violations."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence

from soak.admission import DEATHS, is_hit
from soak.history import NODES, Fault, Sample, clock

WARM_UP_KB = 15_000
"""The most that a daemon may gain by loading modules and filling caches."""
TREND_S = 60 * 60
"""From this age on, the second half of a daemon's life is judged: the first half fills caches."""
TREND_KB = 300
"""A leak raises the lowest size by more than this from each sixth of a life to the next."""
IDLE_KB = 4_000
"""The most that an idle daemon may keep of that, after it has trimmed its heap."""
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


def list_lows(life: Sequence[Sample]) -> list[int]:
    """Return the lowest size in each sixth of a life's samples.

    The sixths have equal numbers of samples, because the minimum of fewer samples is higher.
    """
    sixths = itertools.groupby(enumerate(life), lambda pair: 6 * pair[0] // len(life))
    return [min(one.kilobytes for _, one in some) for _, some in sixths]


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
    """No daemon gains more than a warm-up takes, or gains steadily after its warm-up."""
    for life in split_lives(samples, faults):
        first, last = life[0], life[-1]
        name = f"{first.daemon} of node{first.node}"
        if last.kilobytes > first.kilobytes + WARM_UP_KB:
            yield f"{name} has grown from {first.kilobytes} to {last.kilobytes} KB"
        elif last.moment - first.moment >= TREND_S and len(life) >= 8:
            lows = list_lows(life)[-3:]
            if all(later > low + TREND_KB for low, later in itertools.pairwise(lows)):
                yield f"{name} grows steadily: at least {lows} KB in the last three sixths"


def check_idle(before: Iterable[Sample], after: Iterable[Sample]) -> Iterator[str]:
    """An idle daemon has about as many descriptors and as much memory after the run as before."""
    earlier = {(one.node, one.daemon): one for one in before}
    for one in after:
        first, name = earlier[one.node, one.daemon], f"{one.daemon} of node{one.node}"
        if one.descriptors > first.descriptors + SPARE_DESCRIPTORS:
            yield f"{name} has {one.descriptors} descriptors, not {first.descriptors}"
        if one.kilobytes > first.kilobytes + IDLE_KB:
            yield f"{name} has {one.kilobytes} KB, not {first.kilobytes}"
