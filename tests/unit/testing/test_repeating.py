# SPDX-License-Identifier: GPL-2.0-or-later
"""The shrinking of faults, the comparison of traces, and the variables that repeat a run."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common.errors import UsageError
from ssi.testing.runs import Run, explain_origins, read_faults, read_seed, render_faults
from ssi.testing.shrinking import shrink
from ssi.testing.traces import explain_difference

FAULTS = frozenset(range(1, 30))
SOME = st.frozensets(st.sampled_from(sorted(FAULTS)), max_size=4)


@given(SOME)
def test_shrinking_finds_the_needed_faults_and_repeats_no_trial(needed):
    tried = []
    assert shrink(FAULTS, lambda some: tried.append(some) or needed <= some) == needed
    assert len(tried) == len({*tried})


@given(st.integers())
def test_no_fault_of_the_result_can_be_left_out_even_if_failures_are_erratic(salt):
    def fails(some):
        return some == FAULTS or not hash((salt, some)) % 4

    result = shrink(FAULTS, fails)
    assert fails(result)
    assert not any(fails(result - {one}) for one in result)


@given(SOME)
def test_the_printed_faults_are_read_back(numbers):
    with pytest.MonkeyPatch.context() as patches:
        patches.setenv("SSI_FAULTS", render_faults(numbers))
        assert read_faults() == numbers


@pytest.mark.parametrize(("name", "read"), [("SSI_SEED", read_seed), ("SSI_FAULTS", read_faults)])
def test_a_wrong_variable_is_named(monkeypatch, name, read):
    monkeypatch.setenv(name, "1,x")
    with pytest.raises(UsageError, match=name):
        read()


def test_each_part_of_an_origin_has_its_cause():
    assert [*explain_origins("a-b-c", "x-b-c")] == ["other images"]
    assert [*explain_origins("a-b-c", "a-x-c")] == ["another CPU model"]
    with pytest.raises(UsageError, match="SSI_ORIGIN"):
        [*explain_origins("a", "a-b-c")]


@pytest.mark.parametrize(
    ("events", "digest", "expected"),
    [
        ("1 s: a\n2 s: b\n9 s: for the report\n", "d", ""),
        ("1 s: a\n2 s: c\n", "e", "event 2\n  after:      1 s: a\n  first run:  2 s: b\n"),
        ("1 s: a\n", "e", "second run: the test's end"),
        ("1 s: a\n2 s: b\n", "e", "differ in their last events"),
    ],
)
def test_the_first_difference_is_named(tmp_path, events, digest, expected):
    def make_run(name, text, digest):
        (tmp_path / name).write_text(text)
        return [Run(1, "", digest, 5, str(tmp_path / name), {})]

    found = explain_difference(
        make_run("a", "1 s: a\n2 s: b\n", "d"), make_run("b", events, digest)
    )
    assert expected in found
    assert bool(found) == bool(expected)
