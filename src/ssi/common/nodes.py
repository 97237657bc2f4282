# SPDX-License-Identifier: GPL-2.0-or-later
"""Parses node numbers and sets of nodes, and formats sets as ranges such as 1-3,7."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated

from ssi.common import uapi
from ssi.common.errors import UsageError

MAX_NODE = uapi.MAX_NODE
"""PIDs have 22 bits, 15 of them local to a node, so nodes have seven: 1..127."""

FEW = 8
"""A cluster of more nodes starts and stops in a way that needs fewer new rings."""

NodeNumber = Annotated[int, range(1, MAX_NODE + 1)]
"""The type of a field that holds a node number (ssi.common.wire)."""


def parse_node(text: str) -> int:
    """Return the node number in `text`, which is ``1`` or ``node1``; or raise UsageError."""
    number = text.removeprefix("node")
    # Limit the length: int() refuses a number with thousands of digits.
    if not re.fullmatch("[0-9]{1,9}", number) or not 1 <= int(number) <= MAX_NODE:
        raise UsageError(
            f"{text!r} is not a node number", hint=f"nodes are numbered 1 to {MAX_NODE}"
        )
    return int(number)


def parse_nodes(text: str) -> frozenset[int]:
    """Return the set of nodes in `text`, such as ``1-3,7``, or raise UsageError."""
    nodes: set[int] = set()
    for part in text.split(","):
        first, dash, last = part.partition("-")
        low = parse_node(first)
        high = parse_node(last) if dash else low
        if high < low:
            raise UsageError(f"{part!r} is not a range of nodes", hint=f"write {high}-{low}")
        nodes.update(range(low, high + 1))
    return frozenset(nodes)


def fold_nodes(nodes: Iterable[int]) -> str:
    """Return `nodes` as people write them: ``1-3,7``; an empty set is ``none``."""
    runs: list[list[int]] = []
    for node in sorted(set(nodes)):
        if runs and runs[-1][-1] == node - 1:
            runs[-1][1:] = [node]
        else:
            runs.append([node])
    return ",".join("-".join(map(str, run)) for run in runs) or "none"


def find_slack(size: int) -> int:
    """Return the factor of timeouts and pauses among `size` nodes, which may share CPUs."""
    return max(1, size // FEW)
