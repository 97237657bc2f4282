# SPDX-License-Identifier: GPL-2.0-or-later
"""The rules in which the two kinds of cluster differ. `state.Rules` documents the methods."""

from __future__ import annotations

from ssi.common.nodes import FEW
from ssi.host.cluster.kinds import ClusterKind
from ssi.host.cluster.supervisor.decisions import detection, life, reboots, shutdown
from ssi.host.cluster.supervisor.decisions.effects import Finish
from ssi.host.cluster.supervisor.decisions.member import Member
from ssi.host.cluster.supervisor.decisions.state import Rules, State


class RingRules(Rules):
    """The nodes form a ring. They reboot together, and the cluster ends when the last has left."""

    def has_large_ring(self, size: int) -> bool:
        return size > FEW

    def on_death(self, state: State, member: Member) -> None:
        detection.on_death(state, member)
        if member.is_leaving and not (state.members or state.rebooting or state.is_stopping):
            state.emit(Finish())

    def advance(self, state: State) -> None:
        # The nodes of a large cluster do not leave one by one, but wait until none is writing.
        if not shutdown.list_unclean(state):
            life.kill_all(state, state.members.values())
        if self._is_reboot_due(state):
            if not state.members:
                state.deaths.clear()
            reboots.begin(state, sorted(state.rebooting))
        if reboots.advance(state) and not state.members:
            state.emit(Finish())

    def _is_reboot_due(self, state: State) -> bool:
        """Wait for joiners, which might pass the shutdown on.

        A joiner that comes up does not know of the shutdown.
        """
        if not state.rebooting or state.reboot_awaits or state.is_stopping:
            return False
        return all(one.is_ready for one in state.members.values())


class StandaloneRules(Rules):
    """No node depends on another. Each reboots alone, and the cluster remains without nodes."""

    def has_large_ring(self, size: int) -> bool:  # noqa: ARG002
        return False

    def on_death(self, state: State, member: Member) -> None:
        """Do nothing, because no node waits for the dead one."""

    def advance(self, state: State) -> None:
        state.rebooting -= {node for node, one in state.members.items() if one.is_removed}
        if not state.is_stopping:
            for node in sorted(state.rebooting - state.members.keys()):
                reboots.begin(state, [node])
        reboots.advance(state)


def choose_rules(kind: ClusterKind) -> Rules:
    """Return the rules for a kind of cluster."""
    return RingRules() if kind.has_interconnect else StandaloneRules()
