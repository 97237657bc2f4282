# SPDX-License-Identifier: GPL-2.0-or-later
"""Compares the traces of two replays, which have a line for each event."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.testing.runs import Run


def _read_events(run: Run) -> Iterator[str]:
    """Yield the events until the test's end. Later ones only collect a failure's report."""
    with Path(run.trace).open(errors="replace") as lines:
        for line in lines:
            if float(line.partition(" ")[0]) >= run.seconds:
                return
            yield line.rstrip("\n")


def _explain_pair(first: Run, second: Run) -> str:
    last = "the start"
    pairs = itertools.zip_longest(*map(_read_events, (first, second)), fillvalue="the test's end")
    for number, (one, other) in enumerate(pairs, 1):
        if one != other:
            return (
                f"the two runs with seed {first.seed} first differ in event {number}\n"
                f"  after:      {last}\n  first run:  {one}\n  second run: {other}"
            )
        last = one
    if first.digest != second.digest:
        return f"the two runs differ in their last events\n  first:  {first}\n  second: {second}"
    return ""


def explain_difference(firsts: Sequence[Run], seconds: Sequence[Run]) -> str:
    """Return the first difference between two runs of a test's clusters, or an empty string."""
    for first, second in zip(firsts, seconds, strict=False):
        if text := _explain_pair(first, second):
            return text
    if len(firsts) != len(seconds):
        return f"the first run has started {len(firsts)} replays, and the second {len(seconds)}"
    return ""
