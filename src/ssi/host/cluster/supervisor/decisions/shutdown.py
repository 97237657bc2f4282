# SPDX-License-Identifier: GPL-2.0-or-later
"""The shutdown of all nodes, by `ssi stop` or by a power-off or reboot from inside the cluster."""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.hostmessages import LeaveCluster
from ssi.common.nodes import FEW, fold_nodes
from ssi.host.cluster.supervisor.decisions import life, starting
from ssi.host.cluster.supervisor.decisions.effects import Finish, ReportLoss, WriteLog
from ssi.host.cluster.supervisor.decisions.member import Member, Stage
from ssi.host.cluster.supervisor.decisions.state import PendingStart, Reboot, StartStep, State

STOPPING_S = 60.0


def on_stop(state: State) -> None:
    """A user has requested an orderly shutdown of all nodes."""
    state.is_stopping = True
    state.tell_all(LeaveCluster())


def allow_more_s(state: State) -> float:
    """Return the extra time after a stop's deadline for init's shutdown entries, if any run."""
    return STOPPING_S if any(one.stage is Stage.STOPPING for one in state.members.values()) else 0


def list_unclean(state: State) -> list[int]:
    """Return the nodes for which a kill would be a crash."""
    return sorted(node for node, one in state.members.items() if not one.is_clean)


def on_switch_off(state: State) -> None:
    """The cluster is being switched off: kill all kernels, and start no more."""
    state.is_stopping = True
    life.kill_all(state, [*state.members.values(), *state.launching.values()])


def on_death(state: State, member: Member) -> None:
    """Terminate the cluster when its last node has left, unless a reboot follows."""
    state.reboot_awaits.discard(member)
    if state.spec.separate:  # a standalone node reboots alone, and may be started again later
        if member.number in state.rebooting and not state.is_stopping:
            state.rebooting.remove(member.number)
            if not member.is_removed:
                state.reboots.append(Reboot(_start_each(state, [member.number]), ()))
    elif member.is_leaving and not (state.members or state.rebooting or state.is_stopping):
        state.emit(Finish())


def advance(state: State) -> None:
    """Switch a large cluster's nodes off once none is writing, and continue a reboot."""
    if not list_unclean(state):
        life.kill_all(state, state.members.values())
    if _is_reboot_due(state):
        nodes = sorted(state.rebooting)
        state.rebooting.clear()
        if not state.members:
            state.deaths.clear()
        state.reboots.append(Reboot(_start_each(state, nodes), nodes[FEW:]))
    for reboot in state.reboots:
        _continue_reboot(state, reboot)
    state.reboots = [reboot for reboot in state.reboots if reboot.starts]


def _is_reboot_due(state: State) -> bool:
    """Wait for joiners, which might pass the shutdown on. One that comes up does not know of it."""
    if not state.rebooting or state.reboot_awaits or state.is_stopping:
        return False
    return all(one.is_ready for one in state.members.values())


def _start_each(state: State, nodes: Sequence[int]) -> list[PendingStart]:
    """Start each of the first nodes separately, so that one failure does not stop the others."""
    state.emit(WriteLog(f"reboot: starting node {fold_nodes(nodes[:FEW])}"))
    starts = [PendingStart([node]) for node in nodes[:FEW]]
    for start in starts:
        starting.begin(state, start, beside=len(nodes) - 1)
    return starts


def _continue_reboot(state: State, reboot: Reboot) -> None:
    for start in [one for one in reboot.starts if one.step is StartStep.DONE]:
        reboot.starts.remove(start)
        if start.error:
            removed = {node for node, one in start.members.items() if one.is_removed}
            for node in sorted({*start.nodes} - removed):
                state.emit(ReportLoss(node, f"the node did not come up again: {start.error}"))
    if reboot.starts:
        return
    if reboot.rest and not state.is_stopping:
        state.emit(WriteLog(f"reboot: starting node {fold_nodes(reboot.rest)}"))
        reboot.starts = [PendingStart(reboot.rest)]
        reboot.rest = ()
        starting.begin(state, reboot.starts[0], beside=FEW)
    elif not (state.members or state.spec.separate):
        state.emit(Finish())
