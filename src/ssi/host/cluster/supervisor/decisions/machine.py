# SPDX-License-Identifier: GPL-2.0-or-later
"""Takes one step of the state machine: applies an event, and then all rules.

An event only records a fact. The rules look at the state, not at the event, and run after each
event. An event's code therefore need not know which messages have become due.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Concatenate, ParamSpec, Protocol

from ssi.common.arbiter import Order
from ssi.host.cluster.supervisor.decisions import detection, fencing, life, starting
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
    """Apply an event to `state` at the time `now_s`; return the effects in order."""
    state.now_s = now_s
    state.effects = []
    event(state)
    # Repeat while there are new effects: a rule that makes work for an earlier one always emits an
    # effect.
    count = None
    while count != len(state.effects):
        count = len(state.effects)
        _apply_rules(state)
    return state.effects


def on_time(_: State) -> None:
    """The event for the timer, which has reached `wake_s`."""


def on_pausers(state: State, pausers: frozenset[str]) -> None:
    """The set of those who keep the cluster paused has changed."""
    state.pausers = pausers


def on_faults(state: State, faults: Faults) -> None:
    """The faults of the interconnect have changed."""
    state.faults = faults


def _apply_rules(state: State) -> None:
    state.wake_s = math.inf
    for member in list(state.members.values()):
        if life.bury(state, member):
            state.rules.on_death(state, member)
    detection.advance(state)
    fencing.advance(state)
    starting.advance(state)
    state.rules.advance(state)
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
