# SPDX-License-Identifier: GPL-2.0-or-later
"""A bench's result: rows that compare our figure with a baseline of the same rounds."""

from __future__ import annotations

import json
import os
import statistics
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

VARIABLE = "BENCH_ROWS"
"""Names the file to which a bench appends its rows for the table, one JSON array a line."""

SCALES = {"ms": 1e3, "µs": 1e6, "MB/s": 1e-6, "MiB": 2**-20}
"""The benches measure in seconds and bytes."""


class Row(NamedTuple):
    """The medians of the rounds, in `unit`, and the median of the rounds' ratios."""

    what: str
    unit: str
    ours: float
    baseline: str
    theirs: float
    ratio: float


def format_figure(figure: float) -> str:
    """Return three significant digits, without an exponent."""
    return f"{float(f'{figure:.3g}'):f}".rstrip("0").rstrip(".")


def median_ratio(above: Sequence[float], below: Sequence[float]) -> float:
    """Return the median of the rounds' ratios, which is independent of the machine's speed."""
    return statistics.median(a / b for a, b in zip(above, below, strict=True))


def is_for_table() -> bool:
    """Return whether `make bench` runs this bench, which then skips what the table omits."""
    return VARIABLE in os.environ


def fail_goal(text: str) -> None:
    """End a single bench with status 1 for a missed goal; a table marks the row instead."""
    if not is_for_table():
        raise SystemExit(text)


def report(
    what: str, unit: str, ours: Sequence[float], baseline: str, theirs: Sequence[float]
) -> None:
    """Print a row from the figures of the rounds, and hand the row over to `make bench`."""
    scale = SCALES.get(unit, 1)
    middle, other = (statistics.median(each) * scale for each in (ours, theirs))
    row = Row(what, unit, middle, baseline, other, median_ratio(ours, theirs))
    least, most = (format_figure(pick(ours) * scale) for pick in (min, max))
    print(
        f"{format_figure(row.ratio):>8}  {what}: {format_figure(middle)} {unit} "
        f"({least} to {most}); {baseline}: {format_figure(other)}",
        flush=True,
    )
    if is_for_table():
        with Path(os.environ[VARIABLE]).open("a") as file:
            print(json.dumps(row), file=file)


def say(text: str) -> None:
    """Tell how far the bench is."""
    print(text, file=sys.stderr)


def count_rounds(count: int) -> Iterator[int]:
    """Yield the rounds' numbers, and tell how far the bench is."""
    for number in range(count):
        say(f"round {number + 1} of {count}")
        yield number
