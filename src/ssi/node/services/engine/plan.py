# SPDX-License-Identifier: GPL-2.0-or-later
"""When a node may start a service of any kind, from the replicated state alone.

A node reports that it holds a service, and starts the service only when the state has that report.
All nodes see the reports in one order, so of two nodes that want a service, one sees the other's.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from ssi.node.cluster.state.services import BY_BOOT, Active, Kind, Order, Report, Reported, Verb
from ssi.node.cluster.state.state import State

START, STOP = Order(Verb.START, BY_BOOT), Order(Verb.STOP)


def is_turn(state: State, report: Report, nodes: Collection[int]) -> bool:
    """Return whether the state has `report`, and no node but `nodes` holds that service."""
    reports = state.services.list_reports(state.view, report.name, report.kind)
    return report in reports and all(one.node in nodes for one in reports if one.holds)


def list_releases(state: State, node: int, kind: Kind, held: Collection[str]) -> Iterator[Reported]:
    """Yield a release for each service that `node` holds in the state, and that `held` lacks."""
    for one in state.services.list_reports(state.view, kind=kind):
        if one.node == node and one.holds and one.name not in held:
            yield Reported(replace(one, state=Active.INACTIVE))
