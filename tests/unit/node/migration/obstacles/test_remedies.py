# SPDX-License-Identifier: GPL-2.0-or-later
"""A refusal says what the user can do."""

import asyncio
import os
from unittest.mock import MagicMock

import pytest

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.inplace import describe_refusal
from ssi.node.migration.obstacles import obstacles
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle.ghost import GhostKind
from ssi.node.process.local.remedies import Obstacle, Remedy


def send(error):
    """Return an error as another node receives it."""
    with pytest.raises(SsiError) as raised:
        wire.raise_error(wire.decode(wire.encode(wire.error_message(error))))
    return raised.value


def test_the_remedy_of_the_target_reaches_the_source():
    cause = CannotMove("PID 40000 is in use", hint=Remedy.OTHER_NODE)
    error = send(CannotMove.after("it cannot be restored", cause))
    wanted = "it cannot be restored: PID 40000 is in use (choose another node)"
    assert str(Obstacle.of(error)) == wanted


def test_another_hint_is_no_remedy():
    error = NodeLost("node2 is not up", hint="`cluster` shows which nodes are up")
    assert str(Obstacle.of(error)) == "node2 is not up"


@pytest.mark.parametrize(
    ("to_leave", "remedy"), [(True, " (try again when the process has closed it)"), (False, "")]
)
def test_only_a_migration_reports_the_remedy(monkeypatch, to_leave, remedy):
    monkeypatch.setattr(obstacles, "find_usual", MagicMock())
    found = [Obstacle("descriptor 3 is local to node2: /a", Remedy.AWAIT_CLOSE)]
    monkeypatch.setattr(obstacles.Obstacles, "_inspect", MagicMock(return_value=found))
    monkeypatch.setattr(obstacles.Obstacles, "_find_pins", MagicMock(return_value=[]))
    inspector = obstacles.Obstacles(MagicMock(node=2), MagicMock(), MagicMock(), MagicMock())
    said = asyncio.run(inspector.find(ProcessSet(os.getpid()), to_leave=to_leave, tracer=1))
    assert said == [f"descriptor 3 is local to node2: /a{remedy}"]


@pytest.mark.parametrize("kind", GhostKind)
def test_only_the_home_node_is_called_so(kind):
    is_home = kind is GhostKind.GHOST
    wanted = "cannot return to its home node" if is_home else "cannot move to node2"
    assert describe_refusal(kind, 2) == wanted
