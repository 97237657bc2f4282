# SPDX-License-Identifier: GPL-2.0-or-later
"""Moves a member through its phases, from the request to boot it to its death.

    Wanted ─► Launching ─► Running ─► Killed ─► Ended ─► Dead

No node may write to the root disk after its death was announced, because the others then replay its
journal and take its locks. So only `bury` makes a member Dead, when its kernel has exited and no
disk server holds any of its writes. `Died`, `Fenced` and the answer to `ssi rm` all wait for that
phase.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable

from ssi.common.errors import SsiError, TimedOut
from ssi.common.hostmessages import Died, ExpectedVotes
from ssi.common.nodes import fold_nodes
from ssi.common.totem import allow_waiting_s
from ssi.host.cluster.supervisor.decisions.effects import Forget, Kill, Launch, ReportLoss
from ssi.host.cluster.supervisor.decisions.member import (
    Dead,
    Ended,
    Failed,
    Killed,
    Launching,
    Member,
    Recalled,
    Running,
    Stage,
    Wanted,
)
from ssi.host.cluster.supervisor.decisions.state import State


def launch_if_free(state: State, member: Member) -> None:
    """Launch a member in the phase Wanted, unless it has to wait or to fail."""
    node, phase = member.number, member.phase
    if not isinstance(phase, Wanted):
        return
    if state.is_stopping:
        member.phase = Failed(SsiError(f"node{node} cannot start: the cluster is stopping"))
    elif node in state.members or node in state.launching:
        member.phase = Failed(SsiError(f"node{node} is already being started"))
    elif blind := state.arbiter.not_noticed(node):
        if state.is_due(phase.since_s + phase.timeout_s):
            error = TimedOut(
                f"node{node} cannot start: node {fold_nodes(blind)} did not notice within "
                f"{phase.timeout_s:.0f} s that it had died",
                hint="these nodes may be hung; `ssi ls -v` shows which nodes each of them sees",
            )
            member.phase = Failed(error)
    elif not state.pausers:
        member.phase = Launching()
        state.launching[node] = member
        state.emit(Launch(node))


def on_launched(state: State, node: int, *, has_disk: bool) -> None:
    """A kernel has been started."""
    member = state.members[node] = state.launching.pop(node)
    is_recalled = isinstance(member.phase, Recalled)
    member.phase = Running(state.now_s)
    member.has_disk = has_disk
    state.arbiter.started(node, has_disk=has_disk)
    state.leaves_s.pop(node, None)
    if is_recalled:
        kill(state, member)


def on_launch_failed(state: State, node: int, error: SsiError) -> None:
    """A kernel could not be started, and nothing of it is left."""
    state.launching.pop(node).phase = Failed(error)


def kill(state: State, member: Member, loss: str = "") -> None:
    """Kill a member in any phase. `loss` is the reason for users, if nobody requested the kill."""
    match member.phase:
        case Wanted():
            member.phase = Failed(SsiError(f"the start of node{member.number} was cancelled"))
        case Launching():
            member.phase = Recalled()
        case Running():
            member.phase = Killed(loss)
            state.arbiter.condemned(member.number)
            state.emit(Kill(member.number))
        case Ended() if not loss:
            member.phase = dataclasses.replace(member.phase, loss="")


def kill_all(state: State, members: Iterable[Member]) -> None:
    """Kill these members at a user's request, so that they do not count as lost."""
    for member in members:
        kill(state, member)


def on_remove(state: State, members: Iterable[Member]) -> None:
    """A user crashes these members."""
    for member in members:
        member.is_removed = True
        kill(state, member)


def on_dying(state: State, member: Member, why: str) -> None:
    """Kill a node that reports a fatal error, so that other nodes need not wait for its exit."""
    kill(state, member, why)
    if isinstance(member.phase, Killed):
        member.phase = Killed(why)  # the node's own reason is better than an earlier one


def on_ended(state: State, member: Member, loss: str, boot_failure: str) -> None:
    """A kernel has exited, or is cut off for good. The strings are the host's explanations."""
    if isinstance(member.phase, Killed):
        loss = member.phase.loss
        boot_failure = loss or boot_failure
    member.phase = Ended(loss, boot_failure, state.now_s + 2 * allow_waiting_s(state.token_ms))
    state.arbiter.condemned(member.number)
    state.exports.release(member.number)


def bury(state: State, member: Member) -> bool:
    """Announce a member's death if it can no longer write; return whether it was announced."""
    node, phase = member.number, member.phase
    if not isinstance(phase, Ended):
        return False
    if server := state.exports.find_holder(node):
        if state.is_due(phase.until_s):
            kill(
                state,
                state.members[server],
                f"the node did not stop serving the root file system to node{node}",
            )
        return False
    member.phase = Dead(phase.boot_failure, reboots=member.is_leaving and node in state.rebooting)
    del state.members[node]
    state.reboot_awaits.discard(member)
    state.exports.died(node)
    state.arbiter.died(node)
    state.journals.on_lost(node)
    # A start reports a node that has not come up, and an orderly leave needs no report.
    if phase.loss and member.is_ready and not state.is_stopping:
        state.emit(ReportLoss(node, phase.loss))
    state.tell_all(ExpectedVotes(state.arbiter.expected_votes))
    if member.boot:
        state.deaths[node] = Died(node, member.boot, member.stage is Stage.LEFT)
        state.tell_all(state.deaths[node])
    state.emit(Forget(node))
    return True
