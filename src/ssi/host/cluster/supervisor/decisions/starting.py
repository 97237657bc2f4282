# SPDX-License-Identifier: GPL-2.0-or-later
"""Takes each start of nodes through its steps.

A few nodes boot together, and find each other. In a larger cluster, the cost of each new ring grows
with the square of the number of nodes. So joiners boot in isolation, a few at a time, and then all
form one ring.
"""

from __future__ import annotations

import collections
from collections.abc import Iterable, Mapping

from ssi.common import totem
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.common.hostmessages import Hold, TokenTime
from ssi.common.mirrordisk import STORAGE_NODES
from ssi.common.nodes import fold_nodes
from ssi.host.cluster.supervisor.decisions import life
from ssi.host.cluster.supervisor.decisions.effects import (
    KeepApart,
    ReportLoss,
    Tell,
    TellCorosync,
    WriteLog,
)
from ssi.host.cluster.supervisor.decisions.member import (
    Dead,
    Failed,
    Member,
    Running,
    Stage,
    Wanted,
)
from ssi.host.cluster.supervisor.decisions.state import PendingStart, Site, StartStep, State
from ssi.host.net.faults import Faults

BOOT_S = 60.0
BOOT_EACH_S = 6.0
BOOTS_PER_CPU = 2


class StartCancelled(SsiError):
    """The client of a start has disconnected."""


def on_start(state: State, start: PendingStart, sites: Mapping[int, Site]) -> None:
    """A user starts nodes. The token timeout is raised if the larger ring needs that."""
    state.sites.update(sites)
    size = len({*start.nodes, *state.members, *_find_apart(state)})
    is_large = state.rules.has_large_ring(size)
    if state.members and is_large and size * totem.TOKEN_EACH_MS > state.token_ms:
        state.token_ms = size * totem.TOKEN_EACH_MS
        state.emit(WriteLog(f"the token timeout is now {state.token_ms} ms"))
        state.tell_all(TokenTime(state.token_ms))
    begin(state, start)


def begin(state: State, start: PendingStart, *, beside: int = 0) -> None:
    """Start the nodes that are not up. `beside` counts other nodes that boot at the same time."""
    nodes = sorted(set(start.nodes) - state.members.keys() - _find_claimed(state))
    start.size = len(state.members) + len(nodes)
    usual_s = (BOOT_S + BOOT_EACH_S * (start.size + beside)) * state.slowness
    # A user raises the token timeout on a slow host, where a boot is slow too.
    start.timeout_s = max(usual_s, 2 * totem.allow_waiting_s(state.token_ms))
    founders = 0 if state.members else len(STORAGE_NODES)
    together = founders if state.rules.has_large_ring(start.size) else len(nodes)
    start.joiners = nodes[together:]
    for node in nodes[:together]:
        start.members[node] = Member(node, Wanted(state.now_s, start.timeout_s))
    state.starts.append(start)


def on_cancelled(state: State, start: PendingStart) -> None:
    """The client of a start has disconnected."""
    if start.step not in {StartStep.UNDO, StartStep.DONE}:
        _undo(state, start, StartCancelled("the start was cancelled"))


def on_kept_apart(state: State, nodes: frozenset[int]) -> None:
    """The switches of all hosts now isolate exactly these nodes."""
    state.apart = nodes


def find_joiners(state: State) -> frozenset[int]:
    """Return the joiners of the starts that are under way."""
    return frozenset(node for start in state.starts for node in start.joiners)


def advance(state: State) -> None:
    """Advance each start as far as possible."""
    for start in state.starts:
        before = None
        while start.step not in {before, StartStep.DONE}:
            before = start.step
            _STEPS[start.step](state, start)
    state.starts = [start for start in state.starts if start.step is not StartStep.DONE]
    apart = _find_apart(state)
    if state.apart not in {None, apart}:
        state.apart = None
        state.emit(KeepApart(apart))


# -- the steps -------------------------------------------------------------------------------------


def _launch_together(state: State, start: PendingStart) -> None:
    members = start.members.values()
    for member in members:
        life.launch_if_free(state, member)
    if not any(member.is_pending for member in members):
        if errors := [one.phase.error for one in members if isinstance(one.phase, Failed)]:
            _undo(state, start, errors[0])
        else:
            _enter(state, start, StartStep.TOGETHER)


def _check_together(state: State, start: PendingStart) -> None:
    if unwell := [one for one in start.members.values() if not _is_well(one)]:
        _undo(state, start, _explain(state, start, unwell[0]))
    elif late := [one for one in start.members.values() if not one.is_ready]:
        if state.is_due(start.until_s):
            _undo(state, start, _explain(state, start, late[0]))
    elif start.joiners:
        state.journals.ask_for(start.size)
        start.step = StartStep.APART
    else:
        start.step = StartStep.DONE


def _boot_apart(state: State, start: PendingStart) -> None:
    if state.apart != _find_apart(state):
        return
    start.awaited = [one for one in start.awaited if not _boot_joiner(state, start, one)]
    turns = collections.Counter(state.sites[one.number].name for one in start.awaited)
    for node in start.joiners:
        site = state.sites[node]
        if node not in start.members and turns[site.name] < BOOTS_PER_CPU * site.cpus:
            member = start.members[node] = Member(node, Wanted(state.now_s, start.timeout_s))
            if not _boot_joiner(state, start, member):
                start.awaited.append(member)
                turns[site.name] += 1
    if not start.awaited and _are_gone(start, start.failures):
        _enter(state, start, StartStep.JOURNALS)


def _boot_joiner(state: State, start: PendingStart, member: Member) -> bool:
    """Return whether a joiner's isolated boot is over: it has its own ring, or has failed."""
    life.launch_if_free(state, member)
    if _is_well(member):
        if member.ring and member.stage >= Stage.RING:
            return True
        phase = member.phase
        if not (isinstance(phase, Running) and state.is_due(phase.since_s + start.timeout_s)):
            return False
    _give_up(state, start, member)
    return True


def _check_journals(state: State, start: PendingStart) -> None:
    if not state.journals.are_awaited or state.is_due(start.until_s):
        start.step = StartStep.SWITCH


def _unite(state: State, start: PendingStart) -> None:
    if state.apart == _find_apart(state):
        # No joiner's services may slow down the mounts and the creation of directories, which
        # happen one at a time.
        _hold(state, start, holds=True)
        _convene(state)
        start.awaited = _list_joiners(start)
        _enter(state, start, StartStep.MOUNTS)


def _check_mounts(state: State, start: PendingStart) -> None:
    mounting = [one for one in start.awaited if _is_well(one) and one.stage < Stage.HELD]
    if len(mounting) < len(start.awaited):
        # A joiner that is stuck delays the others only for a limited time.
        start.until_s = state.now_s + BOOT_S * state.slowness
        start.awaited = mounting
    if not mounting or state.is_due(start.until_s):
        _hold(state, start, holds=False)
        start.awaited = _list_joiners(start)
        _enter(state, start, StartStep.SERVICES)


def _check_services(state: State, start: PendingStart) -> None:
    late = [one for one in start.awaited if not (one.is_ready and _is_well(one))]
    for member in late:
        if not _is_well(member) or state.is_due(start.until_s):
            _give_up(state, start, member)
    start.awaited = [one for one in late if one.number not in start.failures]
    if start.awaited or not _are_gone(start, start.failures):
        return
    if start.failures and not state.members:
        _undo(state, start, start.failures[min(start.failures)])
        return
    for node, error in sorted(start.failures.items()):
        state.emit(ReportLoss(node, f"the node did not come up: {error}"))
    start.step = StartStep.DONE


def _check_undone(_: State, start: PendingStart) -> None:
    if _are_gone(start, start.members):
        start.step = StartStep.DONE


_STEPS = {
    StartStep.KERNELS: _launch_together,
    StartStep.TOGETHER: _check_together,
    StartStep.APART: _boot_apart,
    StartStep.JOURNALS: _check_journals,
    StartStep.SWITCH: _unite,
    StartStep.MOUNTS: _check_mounts,
    StartStep.SERVICES: _check_services,
    StartStep.UNDO: _check_undone,
}


# -- their parts -----------------------------------------------------------------------------------


def _enter(state: State, start: PendingStart, step: StartStep) -> None:
    start.step = step
    start.until_s = state.now_s + start.timeout_s


def _undo(state: State, start: PendingStart, error: SsiError) -> None:
    start.step = StartStep.UNDO
    start.error = error
    life.kill_all(state, start.members.values())


def _give_up(state: State, start: PendingStart, member: Member) -> None:
    start.failures[member.number] = _explain(state, start, member)
    life.kill(state, member)


def _find_apart(state: State) -> frozenset[int]:
    starts = (one for one in state.starts if one.step in {StartStep.APART, StartStep.JOURNALS})
    return frozenset(node for start in starts for node in start.joiners)


def _find_claimed(state: State) -> frozenset[int]:
    """Return the nodes that a start isolates, or is going to isolate."""
    starts = (one for one in state.starts if one.step in {StartStep.KERNELS, StartStep.TOGETHER})
    return _find_apart(state).union(*(start.joiners for start in starts))


def _list_joiners(start: PendingStart) -> list[Member]:
    return [start.members[node] for node in start.joiners if node not in start.failures]


def _are_gone(start: PendingStart, nodes: Iterable[int]) -> bool:
    return all(start.members[node].is_gone for node in nodes)


def _is_well(member: Member) -> bool:
    # Other nodes may wait for a troubled node that holds the lock of the first mount.
    return not member.is_gone and not member.trouble


def _hold(state: State, start: PendingStart, *, holds: bool) -> None:
    for member in _list_joiners(start):
        if not member.is_gone:
            state.emit(Tell(member.number, Hold(holds)))


def _convene(state: State) -> None:
    """Tell each corosync of all nodes together; it would send a join for each one it discovers."""
    if state.faults != Faults():
        return  # each corosync would wait for the nodes that it cannot hear
    apart = _find_apart(state)
    members = [
        member
        for node, member in sorted(state.members.items())
        if member.ring and node not in apart and not member.is_leaving
    ]
    nodes = [member.number for member in members]
    for member in members:
        if set(nodes) - set(member.ring):
            join = totem.render_invitation(member.number, member.ring_number, nodes)
            state.emit(TellCorosync(member.number, join))


def _explain(state: State, start: PendingStart, member: Member) -> SsiError:
    """Return why a node is not up."""
    node = member.number
    logs = f"the node's logs are {state.logs}/node{node}.*"
    if isinstance(member.phase, Failed):
        return member.phase.error
    if isinstance(member.phase, Dead):
        return NodeLost(f"node{node} died while booting: {member.phase.boot_failure}", hint=logs)
    if member.trouble:
        return SsiError(f"node{node}: {member.trouble}", hint=logs)
    text = (
        f"node{node} was not up after {start.timeout_s:.0f} s; it is still in phase "
        f"{member.stage.shown!r}"
    )
    if member.stage is Stage.RING:
        text += (
            f": the node sees {fold_nodes(member.ring)} and is waiting for a node that has "
            "mounted the root file system"
        )
    return TimedOut(text, hint=logs)
