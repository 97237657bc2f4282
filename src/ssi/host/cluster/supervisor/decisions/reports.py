# SPDX-License-Identifier: GPL-2.0-or-later
"""The events for the messages in which a node reports its own state."""

from __future__ import annotations

import logging

from ssi.common.hostmessages import (
    ExpectedVotes,
    Going,
    Held,
    Hello,
    JournalsAdded,
    Key,
    LeaveCluster,
    NeedJournal,
    PhaseReached,
    RingChanged,
    RootClean,
    RootServed,
    TokenTime,
    Trouble,
)
from ssi.host.cluster.supervisor.decisions import life
from ssi.host.cluster.supervisor.decisions.effects import Tell, WriteLog
from ssi.host.cluster.supervisor.decisions.member import Member, Stage
from ssi.host.cluster.supervisor.decisions.state import State


def on_hello(state: State, member: Member, hello: Hello) -> None:
    """The node's ssid has started, and knows no earlier request."""
    node = member.number
    member.boot = hello.boot[:64]
    state.emit(Tell(node, Key(state.key)))
    if state.token_ms != state.spec.token_ms:
        state.emit(Tell(node, TokenTime(state.token_ms)))
    if state.spec.disks == 1:  # a mirror needs no exports
        state.exports.greeted(node, member.boot, has_disk=member.has_disk)
    if hello.restarted:
        state.emit(WriteLog(f"node{node}: ssid was restarted", logging.WARNING))
        state.journals.on_lost(node)
        _repeat_orders(state, node)
    if state.is_stopping:  # the stop may have begun while the kernel was being launched
        state.emit(Tell(node, LeaveCluster()))


def _repeat_orders(state: State, node: int) -> None:
    for order in state.arbiter.standing_orders(node):
        state.emit(Tell(node, order.value))
    state.emit(Tell(node, ExpectedVotes(state.arbiter.expected_votes)))
    for death in state.deaths.values():
        state.emit(Tell(node, death))


def _reach(state: State, member: Member, stage: Stage) -> None:
    member.stage = max(member.stage, stage) if member.is_leaving else stage
    state.exports.set_ready(member.number, is_ready=member.is_ready)


def on_phase(state: State, member: Member, reached: PhaseReached) -> None:
    """The node has reached a new stage. It has a vote from its mount until it has left."""
    stage = Stage[reached.name.upper()]
    _reach(state, member, stage)
    if stage is Stage.MOUNTED:
        state.arbiter.mounted(member.number)
    elif stage is Stage.LEFT:
        state.arbiter.died(member.number)
        state.tell_all(ExpectedVotes(state.arbiter.expected_votes))


def on_held(state: State, member: Member, _: Held) -> None:
    """The node waits for the other joiners."""
    _reach(state, member, Stage.HELD)


def on_going(state: State, member: Member, going: Going) -> None:
    """The node begins to leave."""
    _reach(state, member, Stage.LEAVING)
    if going.how == "reboot":
        state.rebooting.add(member.number)
        state.reboot_awaits |= {member, *(state.members[node] for node in state.arbiter.voters)}


def on_clean(state: State, member: Member, _: RootClean) -> None:
    """The node has stopped writing to the root file system."""
    member.is_clean = True
    state.exports.release(member.number)


def on_ring(state: State, member: Member, ring: RingChanged) -> None:
    """The node has a new ring."""
    member.ring = tuple(sorted(ring.members))
    member.ring_number = ring.ring
    member.quorate = ring.quorate
    state.arbiter.saw(member.number, frozenset(ring.members))
    state.suspects.forget(member.number)


def on_trouble(state: State, member: Member, trouble: Trouble) -> None:
    """The node cannot continue without help."""
    member.trouble = trouble.text[:400]
    state.emit(WriteLog(f"node{member.number}: {member.trouble}", logging.WARNING))
    if member.is_leaving and not state.is_stopping:
        # The node is stuck, and in a reboot the other nodes wait for it to exit.
        life.kill(state, member)


def on_no_journal(state: State, member: Member, _: NeedJournal) -> None:
    """The node has found no free journal."""
    state.journals.on_need(member.number)


def on_journals(state: State, member: Member, _: JournalsAdded) -> None:
    """The node has added journals, or has learnt of them."""
    state.journals.on_done(member.number)


def on_served(state: State, member: Member, served: RootServed) -> None:
    """The node has changed its exports."""
    state.exports.served(member.number, served.serial)
