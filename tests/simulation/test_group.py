# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's own protocols cost a node no more among a hundred nodes than among twenty."""

from simulation.group import count_messages, spread_loads


def test_the_messages_of_a_node_do_not_grow_with_the_cluster():
    few, many = count_messages(20), count_messages(100)
    assert all(many[event] <= 1.2 * few[event] for event in few), (few, many)


def test_gossip_needs_few_connections_and_reaches_most_nodes():
    connections, known = spread_loads(100)
    assert connections <= 10
    assert known > 50
