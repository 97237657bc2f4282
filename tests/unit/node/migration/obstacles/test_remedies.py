# SPDX-License-Identifier: GPL-2.0-or-later
"""A refusal says which node it means, and what the user can do."""

import asyncio
import os
from unittest.mock import MagicMock

import pytest

from ssi.node.base.marks import KEPT_ALIVE
from ssi.node.migration.move.inplace import describe_refusal
from ssi.node.migration.obstacles import obstacles
from ssi.node.migration.obstacles.remedies import add_remedy, name_node
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle.ghost import GhostKind


@pytest.mark.parametrize(
    ("reason", "remedy"),
    [
        ("the process holds a lock on /a, which process 47421 also has open", "--tree"),
        ("process 5, outside the process tree, also has the terminal /dev/pts/1 open", "--tree"),
        ("the process holds a lock on /a, a lease", "released the lock"),
        ("its descendant 40000 runs on node2", "first migrate it"),
        ("descriptor 3 is the device /dev/kmsg", "closed it"),
        ("descriptor 3 is a netlink socket", "closed it"),
        ("descriptor 3 is a UDP socket on port 53 of 10.0.0.1, an address of node1", "wildcard"),
        ("descriptor 3 is the Unix socket /a, connected to process 40000", "that connection"),
        ("its working directory is local to node2: /mnt", "left that directory"),
        ("the process has mapped a file that is local to node2: /mnt/a", "unmapped"),
        ("the process is in its own network namespace", "without the sandbox"),
        ("the process is being traced by process 40000", "debugger"),
        ("the process has System V shared memory attached", "detached"),
        ("the process has pending semaphore adjustments (SEM_UNDO)", "semaphores"),
        ("the process is already being migrated", "later"),
        ("node2 is cordoned", "uncordon"),
        ("PID 40000 is in use on the target node", "another node"),
    ],
)
def test_a_remedy_follows_the_reason_once(reason, remedy):
    said = add_remedy(reason)
    assert said.startswith(f"{reason} (")
    assert remedy in said.removeprefix(reason)
    assert add_remedy(said) == said


@pytest.mark.parametrize(
    "reason",
    [
        "the process is a 32-bit program",
        "descriptor 3 is an eventfd that process 5 also has open (try `--tree`)",
        "its working directory is local to node2: /mnt (try again); the process is 32-bit",
    ],
)
def test_no_remedy_is_added(reason):
    assert add_remedy(reason) == reason


def test_the_node_is_named_but_a_path_is_unchanged():
    assert "runs the process on node2 (" in name_node(KEPT_ALIVE, 2)
    assert name_node("a lock on /this node", 2) == "a lock on /this node"


@pytest.mark.parametrize(
    ("to_leave", "remedy"), [(True, " (try again when the process has closed it)"), (False, "")]
)
def test_an_inspection_completes_its_reasons(monkeypatch, to_leave, remedy):
    monkeypatch.setattr(obstacles, "find_usual", MagicMock())
    found = ["descriptor 3 is local to this node: /a"]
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
