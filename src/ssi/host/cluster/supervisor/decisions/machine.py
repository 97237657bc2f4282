# SPDX-License-Identifier: GPL-2.0-or-later
"""One step of the state machine: an event, and all that follows from the new state.

An event only records a fact. The rules look at the state, not at the event, and run after each
event; so no event can forget an order that it has made due.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Concatenate, ParamSpec, Protocol

from ssi.common.arbiter import Order
from ssi.host.cluster.supervisor.decisions import detection, fencing, life, shutdown, starting
from ssi.host.cluster.supervisor.decisions.effects import Effect, Tell, WriteLog
from ssi.host.cluster.supervisor.decisions.state import State
from ssi.host.net.faults import Faults

P = ParamSpec("P")


class Apply(Protocol):
    """The driver's function that takes a step with an event and its arguments."""

    def __call__(
        self, event: Callable[Concatenate[State, P], None], /, *args: P.args, **kwargs: P.kwargs
    ) -> None: ...


def step(state: State, now_s: float, event: Callable[[State], None]) -> list[Effect]:
    """Change `state` by an event at a time; return the effects, in their order."""
    state.now_s = now_s
    state.effects = []
    event(state)
    # A rule that makes work for an earlier rule has an effect, too.
    count = None
    while count != len(state.effects):
        count = len(state.effects)
        _apply_rules(state)
    return state.effects


def on_time(_: State) -> None:
    """Nothing has happened, but `wake_s` has come."""


def on_pausers(state: State, pausers: frozenset[str]) -> None:
    """Just these hold the cluster paused."""
    state.pausers = pausers


def on_faults(state: State, faults: Faults) -> None:
    """The interconnect has these faults."""
    state.faults = faults


def _apply_rules(state: State) -> None:
    state.wake_s = math.inf
    for member in list(state.members.values()):
        if life.bury(state, member):
            detection.on_death(state, member)
            shutdown.on_death(state, member)
    detection.advance(state)
    fencing.advance(state)
    starting.advance(state)
    shutdown.advance(state)
    _give_orders(state)


def _give_orders(state: State) -> None:
    for node, export in state.exports.orders():
        state.emit(Tell(node, export))
    for node, journals in state.journals.orders():
        state.emit(Tell(node, journals))
    for node, order in state.arbiter.orders():
        state.emit(WriteLog(f"node{node}: {order.value.KIND}"))
        state.emit(Tell(node, order.value))
        if order is Order.ADMIT:
            state.admitted_s[node] = state.now_s
