# SPDX-License-Identifier: GPL-2.0-or-later
"""Operations on the replicated state, as a member receives them."""

from __future__ import annotations

from ssi.common import wire
from ssi.node.cluster.state.operation import load_operation
from ssi.node.cluster.state.state import State


def transmit(operation, **changes):
    """Return an operation after a round trip through a message, which checks its fields."""
    return load_operation(wire.decode(wire.encode({**operation.dump(), **changes})))


def apply_all(*operations, state=None):
    """Return the state after the operations."""
    state = state or State()
    for operation in operations:
        state = state.apply(transmit(operation))
    return state
