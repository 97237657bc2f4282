# SPDX-License-Identifier: GPL-2.0-or-later
"""Who adds journals, who learns of them, and when a node may mount again."""

import pytest

from ssi.host.cluster.supervisor.decisions.journals import Journals
from ssi.host.cluster.supervisor.decisions.member import Member, Running, Stage


@pytest.fixture
def asked():
    """Nodes 1 and 2 have the root, and node 3 has found no journal."""
    stages = {1: Stage.READY, 2: Stage.READY, 3: Stage.LOCKS}
    members = {node: Member(node, Running(0), stage) for node, stage in stages.items()}
    journals = Journals(members)
    journals.on_need(3)
    assert take_orders(journals) == [(1, 3)]
    return journals, members


def take_orders(journals):
    return [(node, order.wanted) for node, order in journals.orders()]


def test_a_node_mounts_only_when_all_others_know_its_journal(asked):
    journals, _ = asked
    journals.on_done(1)
    assert take_orders(journals) == [(2, 3)]
    journals.on_done(2)
    assert take_orders(journals) == [(3, 0)]
    journals.ask_for(3)
    assert not journals.are_awaited


def test_the_next_node_adds_the_journals_if_the_first_dies(asked):
    journals, members = asked
    del members[1]
    journals.on_lost(1)
    journals.on_done(2)
    assert take_orders(journals) == [(2, 3), (3, 0)]
