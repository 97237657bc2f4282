# SPDX-License-Identifier: GPL-2.0-or-later
"""The sums in /proc/stat and /proc/vmstat."""

import itertools
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.node.services.procfs.counters import (
    Counters,
    list_cpus,
    merge_counters,
    parse_lines,
    render,
    select_counters,
)

FIRST = parse_lines("cpu  1 2 3\ncpu0 1 2 3\nintr 5 4 1\nctxt 7\nbtime 100\nprocs_running 4\n")
SECOND = parse_lines(
    "cpu  10 20 30\ncpu0 4 10 10\ncpu1 6 10 20\nintr 6 6\nctxt 3\nbtime 200\nprocs_running 5\n"
)
COUNTERS = {1: select_counters(FIRST, 1), 2: select_counters(SECOND, 1)}


def test_the_lines_of_living_nodes_are_added():
    assert render(SECOND, {1: FIRST, 2: SECOND}, COUNTERS, {1: [0], 2: [1, 2]}) == (
        "cpu  11 22 33\ncpu0 1 2 3\ncpu1 4 10 10\ncpu2 6 10 20\n"
        "intr 11\nctxt 10\nbtime 200\nprocs_running 9\n"
    )


def test_a_dead_node_is_like_a_cpu_that_is_offline():
    assert render(SECOND, {2: SECOND}, COUNTERS, {2: [1, 2]}) == (
        "cpu  11 22 33\ncpu1 4 10 10\ncpu2 6 10 20\nintr 11\nctxt 10\nbtime 200\nprocs_running 5\n"
    )


def test_a_silent_node_has_the_cpus_that_another_node_has_seen():
    assert "\ncpu0 1 2 3\n" in render(SECOND, {2: SECOND}, COUNTERS, {1: [0], 2: [1, 2]})


def test_only_the_counters_of_vmstat_outlast_their_node():
    lines = parse_lines("nr_free_pages 5\nnr_dirtied 3\npgfault 7\noom_kill 0\n")
    counters = dict.fromkeys((1, 2), select_counters(lines, 1))
    assert render(lines, {1: lines}, counters, {1: [0]}) == (
        "nr_free_pages 5\nnr_dirtied 6\npgfault 14\noom_kill 0\n"
    )


@pytest.mark.parametrize("name", ["stat", "vmstat"])
def test_one_node_shows_what_its_kernel_does(name):
    lines = parse_lines(Path("/proc", name).read_text())
    numbers = {1: range(1 + max(list_cpus(lines), default=0))}
    assert parse_lines(render(lines, {1: lines}, {1: select_counters(lines, 1)}, numbers)) == lines


def test_a_new_boot_counts_on():
    old, new = select_counters({"ctxt": (100,)}, 1), select_counters({"ctxt": (5,)}, 2)
    merged = merge_counters(new, old)
    assert merged.total == {"ctxt": (105,)}
    assert merge_counters(merged, old) == merge_counters(merged, new) == merged


@given(st.lists(st.tuples(st.integers(1, 4), st.integers(1, 99)), min_size=2), st.randoms())
def test_merging_in_any_order_loses_nothing_and_counts_nothing_twice(readings, random):
    copies = [Counters(boot, {"ctxt": (value,)}, {}) for boot, value in readings]
    boots = itertools.groupby(sorted(readings), lambda reading: reading[0])
    true = sum(max(group)[1] for _, group in boots)
    for _ in range(30):
        first, second = random.sample(range(len(copies)), 2)
        least = max(copies[first].total["ctxt"], copies[second].total["ctxt"])
        copies[first] = merge_counters(copies[first], copies[second])
        assert least <= copies[first].total["ctxt"] <= (true,)
