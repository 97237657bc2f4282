# SPDX-License-Identifier: GPL-2.0-or-later
"""A process does not slip past the home that is looking for it."""

from types import SimpleNamespace

import pytest

from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.handover import Handover
from ssi.node.process.lifecycle.table import Cell


def check(*, booting, home=0, is_leaving=False):
    rpc = SimpleNamespace(is_coming=lambda node: node == booting, is_leaving=is_leaving)
    member = SimpleNamespace(pid=40000, body=Cell(SimpleNamespace(home=home)))
    Handover.check_home(SimpleNamespace(_rpc=rpc), member)


def test_a_process_stays_until_its_booting_home_has_found_it():
    with pytest.raises(CannotMove, match="node1, is booting"):
        check(booting=1)
    check(booting=1, home=1)
    check(booting=2)
    check(booting=1, is_leaving=True)
