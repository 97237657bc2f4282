# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide numbers of CPUs."""

from hypothesis import given
from hypothesis import strategies as st

from ssi.node.cluster.state.cpus import Cpus, RegisterCpus
from ssi.node.cluster.state.view import Node, NodeState, View


def register(cpus, node, count, boot="a"):
    view = View(nodes={node: Node(NodeState.COMINGUP, boot, 0.0)})
    return RegisterCpus(node, boot, count).apply(cpus, view)


@given(st.permutations([1, 2, 3]))
def test_equal_nodes_are_numbered_in_their_order(nodes):
    cpus = Cpus()
    for node in nodes:
        cpus = register(cpus, node, 2)
    assert [cpus.nodes[node].numbers for node in (1, 2, 3)] == [(0, 1), (2, 3), (4, 5)]


@given(st.lists(st.tuples(st.integers(1, 4), st.integers(1, 8), st.sampled_from("ab"))))
def test_no_number_changes_or_is_given_twice(registrations):
    cpus = Cpus()
    for node, count, boot in registrations:
        before, cpus = cpus, register(cpus, node, count, boot)
        assert len(cpus.nodes[node].numbers) >= count
        for other, former in before.nodes.items():
            now = cpus.nodes[other]
            assert now.numbers[: len(former.numbers)] == former.numbers
            assert now.boot_count == former.boot_count + (now.boot != former.boot)
    numbers = [number for one in cpus.nodes.values() for number in one.numbers]
    assert len(numbers) == len(set(numbers))


def test_a_boot_that_has_ended_registers_nothing():
    view = View(nodes={1: Node(NodeState.UP, "new", 0.0)})
    assert RegisterCpus(1, "old", 1).apply(Cpus(), view) == Cpus()
