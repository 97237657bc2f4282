# SPDX-License-Identifier: GPL-2.0-or-later
"""What a run prints at its end."""

from __future__ import annotations

import collections
import re
from collections.abc import Iterable, Iterator

from soak.growth import split_lives
from soak.history import FAILED, NODES, OK, REFUSED
from soak.journal import Journal
from soak.run import Settings

SHOWN = 10


def _count(names: Iterable[str]) -> str:
    counts = collections.Counter(names)
    each = ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))
    return f"{counts.total()} ({each})" if counts else "0"


def summarize(settings: Settings, journal: Journal) -> Iterator[str]:
    """Yield the lines that say what a run has done."""
    yield (
        f"make soak SEED={settings.seed} MINUTES={settings.minutes:g} DISKS={settings.disks} "
        f"NODES={len(NODES)} HOSTS={settings.hosts} RUNTIMES={','.join(settings.runtimes)}"
    )
    for outcome in OK, REFUSED, FAILED:
        names = (one.workload for one in journal.operations if one.outcome == outcome)
        yield f"operations {outcome}: {_count(names)}"
    reasons = (one.text for one in journal.operations if one.outcome == REFUSED)
    yield f"reasons for refusals: {_count(re.sub('[0-9]+', 'N', text)[:100] for text in reasons)}"
    yield f"faults: {_count(fault.kind for fault in journal.faults if fault.kind != 'boot')}"
    lives = [life for life in split_lives(journal.samples, journal.faults) if len(life) > 1]
    longest = {(life[0].daemon, life[0].node): life for life in sorted(lives, key=len)}
    for (daemon, node), life in sorted(longest.items()):
        first, last = life[0], life[-1]
        yield (
            f"{daemon} of node{node}, longest life, {(last.moment - first.moment) / 60:.1f} min: "
            f"{first.kilobytes} to {last.kilobytes} KB, {first.blocks} to {last.blocks} blocks, "
            f"{first.descriptors} to {last.descriptors} descriptors"
        )


def explain(violations: tuple[str, ...], journal: Journal) -> Iterator[str]:
    """Yield the lines that say what went wrong, and under which faults."""
    yield from (f"VIOLATION: {text}" for text in violations[:SHOWN])
    if len(violations) > SHOWN:
        yield f"and {len(violations) - SHOWN} more"
    yield from (f"fault: {fault}" for fault in journal.faults[-SHOWN:])
    yield "The seed repeats the faults and the workers' choices, but not their timing."
    yield "The logs include soak-history (each operation) and soak-state (processes and records)."
