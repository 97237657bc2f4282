# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's own protocols among 100 and 1000 simulated nodes, beside 20; boots nothing."""

from __future__ import annotations

import importlib
from typing import Annotated

from bench.rows import report
from ssi.common import nodes

SIZES = 20, 100, 1000


def measure(count: int) -> dict[tuple[str, str], float]:
    """Return the figures of one size by their names and units."""
    group = importlib.import_module("simulation.group")
    figures = {
        (f"{event}, per node", "messages"): each
        for event, each in group.count_messages(count).items()
    }
    connections, known = group.spread_loads(count)
    return figures | {
        ("gossip, opened by a node", "connections"): connections,
        ("gossip, known to each node", "loads"): known,
    }


def main() -> None:
    """Measure and report."""
    # PIDs limit a real cluster to 127 nodes. The messages take this type at their import.
    vars(nodes)["NodeNumber"] = Annotated[int, range(1, SIZES[-1] + 1)]
    baseline = measure(SIZES[0])
    for count in SIZES[1:]:
        for (what, unit), value in measure(count).items():
            theirs = [baseline[what, unit]]
            report(f"{count} simulated nodes: {what}", unit, [value], f"{SIZES[0]} nodes", theirs)


if __name__ == "__main__":
    main()
