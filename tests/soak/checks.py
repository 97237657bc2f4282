# SPDX-License-Identifier: GPL-2.0-or-later
"""The checks of a history: pure functions, each of which yields the violations that it finds."""

from __future__ import annotations

import collections
import itertools
import math
import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from soak.admission import CARRIED, DEATHS, SKEW_S, is_admitted, is_hit
from soak.history import FAILED, ODD, OK, WRONG, Beat, Fault, Operation, clock

WORD = re.compile(r"<[\w.]+-\d+-\d+>")
COUNTERS = {"flock": (), "lockf": (), "sqlite": (), "mapping": DEATHS, "segment": CARRIED}
"""The faults that may set each counter back."""
CHANNELS = ("fifo", "unix", "msg", "mq")


def succeeded(operations: Iterable[Operation], *workloads: str) -> list[Operation]:
    """Return the successful operations of `workloads`."""
    return [one for one in operations if one.outcome == OK and one.workload in workloads]


def check_outcomes(operations: Iterable[Operation], faults: Sequence[Fault]) -> Iterator[str]:
    """No result is wrong, and a fault admits each failure."""
    for one in operations:
        if one.outcome == WRONG:
            yield f"a wrong result: {one}"
        elif one.outcome == FAILED and not is_admitted(one, faults):
            yield f"a failure that no fault admits: {one}"


def check_refusals(operations: Iterable[Operation], faults: Sequence[Fault]) -> Iterator[str]:
    """A fault of any kind explains each unexpected refusal."""
    kinds = {fault.kind for fault in faults}
    for one in operations:
        if one.text.startswith(ODD) and not is_hit(faults, kinds, one.began, one.ended):
            yield f"a refusal that no fault explains: {one}"


def check_stored(acknowledged: Iterable[Operation], lines: Sequence[str]) -> Iterator[str]:
    """A file has each acknowledged word, no word twice, and only whole words."""
    counts = collections.Counter(lines)
    for one in acknowledged:
        yield from (f"{word} is not in the file: {one}" for word in one.values if not counts[word])
    for line, count in counts.items():
        if not WORD.fullmatch(line):
            yield f"a torn line: {line!r:.100}"
        elif count > 1:
            yield f"{line} is in the file {count} times"


def check_counter(
    increments: Iterable[Operation], faults: Sequence[Fault], resets: Collection[str]
) -> Iterator[str]:
    """No two increments get one value, and a later one gets more, between faults of `resets`."""
    faults = [fault for fault in faults if fault.kind in resets]
    periods = collections.defaultdict(list)
    for one in increments:
        if not is_hit(faults, resets, one.began, one.ended):
            periods[sum(fault.began < one.began for fault in faults)].append(one)
    for period in periods.values():
        period.sort(key=lambda one: int(one.values[0]))
        for lower, higher in itertools.pairwise(period):
            if lower.values == higher.values:
                yield f"two increments got one value: {lower}; {higher}"
        latest = period[0]
        for one in period:
            if one.ended + SKEW_S < latest.began:
                yield f"a counter went back: {one}; {latest}"
                break
            latest = max(latest, one, key=lambda each: each.began)


def check_receipts(
    sends: Iterable[Operation], receipts: Sequence[Operation], faults: Sequence[Fault]
) -> Iterator[str]:
    """Words arrive whole, once, at their target, and in their sender's order."""
    sent = {word: one for one in sends for word in one.values}
    first: dict[str, Operation] = {}
    last: dict[tuple[str, int], tuple[int, Operation]] = {}
    for one in receipts:
        (word,) = one.values
        if not WORD.fullmatch(word) or sent.get(word, one).target != one.target:
            yield f"a word that nobody sent to node{one.target}: {one}"
        elif word in first:
            if not is_hit(faults, CARRIED, first[word].ended, one.ended):
                yield f"a word arrived twice: {first[word]}; {one}"
        else:
            first[word] = one
            sender, _, number = word.strip("<>").rpartition("-")
            highest, before = last.get((sender, one.target), (-1, one))
            if int(number) < highest and not is_hit(faults, CARRIED, before.ended, one.ended):
                yield f"a word was overtaken: {before}; {one}"
            last[sender, one.target] = int(number), one


def check_delivered(
    sends: Sequence[Operation], receipts: Iterable[Operation], faults: Sequence[Fault]
) -> Iterator[str]:
    """Each sent word has arrived, unless a fault struck before a later word arrived there."""
    arrived = {one.values[0]: one.ended for one in receipts}
    for one in sends:
        if lost := [word for word in one.values if word not in arrived]:
            passed = min(
                (
                    arrived.get(later.values[0], math.inf)
                    for later in sends
                    if later.target == one.target and later.began > one.ended + SKEW_S
                ),
                default=math.inf,
            )
            if not is_hit(faults, CARRIED, one.began, passed):
                yield f"{' '.join(lost)} did not arrive at node{one.target}: {one}"


def check_service(
    beats: Iterable[Beat], faults: Sequence[Fault], ends: Collection[str]
) -> Iterator[str]:
    """A service never runs twice at once, and starts again only after a fault of `ends`."""
    over = set()
    for before, beat in itertools.pairwise(beats):
        if beat.run == before.run:
            continue
        if beat.run in over:
            yield f"{beat.run} and {before.run} ran at once at {clock(beat.moment)}"
            return
        over.add(before.run)
        if not is_hit(faults, ends, before.moment, beat.moment):
            yield f"{beat.run} replaced {before.run} at {clock(beat.moment)} without a fault"


def check_operations(operations: Sequence[Operation], faults: Sequence[Fault]) -> Iterator[str]:
    """Apply all checks that hold at any moment of a run."""
    yield from check_outcomes(operations, faults)
    for name, resets in COUNTERS.items():
        yield from check_counter(succeeded(operations, name), faults, resets)
    for name in CHANNELS:
        receipts = succeeded(operations, f"{name}-in")
        yield from check_receipts(succeeded(operations, name), receipts, faults)


def check_channels(operations: Sequence[Operation], faults: Sequence[Fault]) -> Iterator[str]:
    """Apply the check that holds once the senders have ended and the receivers have caught up."""
    for name in CHANNELS:
        receipts = succeeded(operations, f"{name}-in")
        yield from check_delivered(succeeded(operations, name), receipts, faults)
