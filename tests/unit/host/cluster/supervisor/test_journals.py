# SPDX-License-Identifier: GPL-2.0-or-later
"""Who adds journals, who learns of them, and when a node may mount again."""

from types import SimpleNamespace

import pytest

from ssi.common.hostmessages import NeedJournal
from ssi.host.cluster.supervisor.journals import Journals


@pytest.fixture
def asked():
    """Nodes 1 and 2 have the root, and node 3 has found no journal."""
    orders = []

    def make_member(node, phase):
        line = SimpleNamespace(post=lambda order: orders.append((node, order.wanted)))
        virtual = SimpleNamespace(line=line)
        return SimpleNamespace(number=node, phase=phase, trouble="", virtual=virtual)

    members = {node: make_member(node, "ready" if node < 3 else "locks") for node in (1, 2, 3)}
    journals = Journals(members)
    journals.on_need(NeedJournal(), members[3])
    return journals, members, orders


def test_a_node_mounts_only_when_all_others_know_its_journal(asked):
    journals, _, orders = asked
    assert orders == [(1, 3)]
    journals.on_done(1)
    assert orders[1:] == [(2, 3)]
    journals.on_done(2)
    assert orders[2:] == [(3, 0)]
    journals.ask_for(3)
    assert not journals.are_awaited


def test_the_next_node_adds_the_journals_if_the_first_dies(asked):
    journals, members, orders = asked
    del members[1]
    journals.on_lost(1)
    journals.on_done(2)
    assert orders == [(1, 3), (2, 3), (3, 0)]
