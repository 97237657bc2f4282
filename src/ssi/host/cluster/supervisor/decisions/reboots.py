# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts the nodes that have left for a reboot. `rules` decides when that is due."""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.nodes import FEW, fold_nodes
from ssi.host.cluster.supervisor.decisions import starting
from ssi.host.cluster.supervisor.decisions.effects import ReportLoss, WriteLog
from ssi.host.cluster.supervisor.decisions.state import PendingStart, Reboot, StartStep, State


def begin(state: State, nodes: Sequence[int]) -> None:
    """Start each of the first nodes separately, so that one failure does not stop the others."""
    state.rebooting.difference_update(nodes)
    state.emit(WriteLog(f"reboot: starting node {fold_nodes(nodes[:FEW])}"))
    starts = [PendingStart([node]) for node in nodes[:FEW]]
    for start in starts:
        starting.begin(state, start, beside=len(nodes) - 1)
    state.reboots.append(Reboot(starts, nodes[FEW:]))


def advance(state: State) -> bool:
    """Advance each reboot as far as possible; return whether one has ended."""
    for reboot in state.reboots:
        _continue(state, reboot)
    before, state.reboots = state.reboots, [one for one in state.reboots if one.starts]
    return len(state.reboots) < len(before)


def _continue(state: State, reboot: Reboot) -> None:
    for start in [one for one in reboot.starts if one.step is StartStep.DONE]:
        reboot.starts.remove(start)
        if start.error:
            removed = {node for node, one in start.members.items() if one.is_removed}
            for node in sorted({*start.nodes} - removed):
                state.emit(ReportLoss(node, f"the node did not come up again: {start.error}"))
    if reboot.rest and not (reboot.starts or state.is_stopping):
        state.emit(WriteLog(f"reboot: starting node {fold_nodes(reboot.rest)}"))
        reboot.starts = [PendingStart(reboot.rest)]
        reboot.rest = ()
        starting.begin(state, reboot.starts[0], beside=FEW)
