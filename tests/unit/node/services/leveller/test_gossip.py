# SPDX-License-Identifier: GPL-2.0-or-later
"""The loads that nodes tell each other."""

from __future__ import annotations

import random

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.base.idle import SLOWER
from ssi.node.services.leveller.choice import Load
from ssi.node.services.leveller.gossip import WINDOW, Gossip, Rumor, limit_age


def load(wanted: float) -> Load:
    return Load(wanted, 1, 1.0, 1000, 800)


def test_newer_news_win() -> None:
    here, there = Gossip(1), Gossip(2)
    there.put(2, load(1), 10.0)
    there.put(3, load(5), 4.0)
    here.put(3, load(0), 9.0)
    here.merge(there.render({1, 2, 3}, 10.0), 100.0)
    known = here.list_fresh({1, 2, 3}, 100.0)
    assert {node: news.load.wanted for node, news in known.items()} == {2: 1}
    here.put(3, load(2), 99.0)
    here.merge(there.render({1, 2, 3}, 9.0), 100.0)
    assert here.list_fresh({1, 2, 3}, 100.0)[3].load.wanted == 2


def test_nobody_is_told_of_himself() -> None:
    here, there = Gossip(1), Gossip(2)
    there.put(1, load(7), 1.0)
    here.merge(there.render({1, 2}, 1.0), 1.0)
    assert not here.list_fresh({1, 2}, 1.0)


def test_who_is_no_member_is_forgotten() -> None:
    gossip = Gossip(1)
    gossip.put(2, load(1), 1.0)
    assert not gossip.list_fresh({1, 3}, 1.0)
    assert not gossip.list_fresh({1, 2, 3}, 1.0)


@pytest.mark.parametrize("count", [3, 15, 60])
def test_news_come_round_before_they_are_too_old(count: int) -> None:
    random.seed(count)
    members = range(1, count + 1)
    nodes = {node: Gossip(node) for node in members}
    known = []
    for now_s in range(30):
        for node, gossip in nodes.items():
            gossip.put(node, load(0), now_s)
            words = gossip.render(members, now_s)
            assert len(words) <= WINDOW
            for other in gossip.choose_listeners(members):
                nodes[other].merge(words, now_s)
        known += [len(gossip.list_fresh(members, now_s)) for gossip in nodes.values()]
    late = known[len(known) // 2 :]
    assert sum(late) / len(late) > 0.97 * count
    assert limit_age(count) < 15


@pytest.mark.parametrize("count", [3, 15, 60])
def test_idle_nodes_know_each_other_from_the_answers(count: int) -> None:
    random.seed(count)
    members = range(1, count + 1)
    nodes = {node: Gossip(node) for node in members}
    for now_s in range(0, 30 * SLOWER, SLOWER):
        for node, gossip in nodes.items():
            (other,) = gossip.choose_listeners(members, is_idle=True)
            for sender, receiver in (node, other), (other, node):
                nodes[sender].put(sender, load(0), now_s, rests=True)
                nodes[receiver].merge(nodes[sender].render(members, now_s), now_s)
    known = [len(gossip.list_fresh(members, now_s)) for gossip in nodes.values()]
    assert sum(known) / count > 0.97 * count


def test_refuses_what_is_no_node() -> None:
    good = wire.decode(wire.encode(Rumor(2, 0.5, load(1))))
    assert wire.load(Rumor, good) == Rumor(2, 0.5, load(1))
    wrongs: list[Message] = [{"node": 999}, {"age_s": float("nan")}, {"load": {}}]
    for wrong in wrongs:
        with pytest.raises(ProtocolError):
            wire.load(Rumor, {**good, **wrong})


def test_the_news_of_a_resting_node_lasts_longer_also_at_second_hand() -> None:
    first, second = Gossip(1), Gossip(4)
    first.put(2, load(0), 0.0, rests=True)
    first.put(3, load(0), 0.0)
    second.merge(first.render([2, 3], 0.0), 0.0)
    assert list(second.list_fresh([2, 3], 2 * limit_age(2))) == [2]
    assert not second.list_fresh([2, 3], 60.0)
