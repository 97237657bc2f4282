# SPDX-License-Identifier: GPL-2.0-or-later
"""Each operation names a part of the state, and has fields that the wire can carry."""

from __future__ import annotations

import pytest

from ssi.common import wire
from ssi.node.cluster.state.operation import _KINDS, Operation
from ssi.node.cluster.state.state import State


@pytest.mark.parametrize("kind", Operation.__subclasses__())
def test_an_operation_is_registered_once_for_a_part_of_the_state(kind):
    assert _KINDS[kind.PART, kind.KIND] is kind
    assert hasattr(State(), kind.PART)
    assert wire._list_loaders(kind).keys().isdisjoint({"on", "do"})
