# SPDX-License-Identifier: GPL-2.0-or-later
"""The shutdown of all nodes at the host's request."""

from __future__ import annotations

from ssi.common.hostmessages import LeaveCluster
from ssi.host.cluster.supervisor.decisions import life
from ssi.host.cluster.supervisor.decisions.member import Stage
from ssi.host.cluster.supervisor.decisions.state import State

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
