# SPDX-License-Identifier: GPL-2.0-or-later
"""The mark by which init and keepalive know the processes of a lineage."""

from __future__ import annotations

import os
import resource
import subprocess
import sys

from hypothesis import given
from hypothesis import strategies as st

from ssi.common.nodes import MAX_NODE
from ssi.node.base.marks import (
    A_SERVICE,
    KEPT_ALIVE,
    MAX_LINEAGE,
    Mark,
    find_obstacle,
    make_limits,
    mark_process,
    number_lineage,
)
from ssi.node.process.service.processes import Choice, list_chosen

# A grandchild with an environment of its own, which prints its parent's limit.
CHILD = "import os, resource, sys; print(resource.getrlimit(resource.RLIMIT_RTTIME)[0])"

LINEAGE = number_lineage("test", os.getpid())


@given(
    st.builds(
        Mark,
        st.integers(0, MAX_LINEAGE),
        st.integers(1, MAX_NODE),
        st.booleans(),
        st.booleans(),
        st.booleans(),
    )
)
def test_a_limit_holds_a_whole_mark(mark: Mark) -> None:
    assert Mark.from_limit(mark.limit) == mark


def test_a_programs_own_limit_is_no_mark() -> None:
    for limit in resource.RLIM_INFINITY, 0, 200_000, 2**63 - 1:
        assert Mark.from_limit(limit) is None


def test_children_inherit_it_whatever_environment_they_have() -> None:
    words = ["sh", "-c", 'read go; env -i "$0" -c "$1"', sys.executable, CHILD]
    pipe = subprocess.PIPE
    with subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True) as process:
        assert not find_obstacle(process.pid)
        mark_process(process.pid, Mark(LINEAGE, 1))
        assert find_obstacle(process.pid, "node2") == KEPT_ALIVE.format("node2")
        wanted = make_limits(os.getpid(), Mark(LINEAGE, 1))[-1][0]
        assert process.communicate("\n")[0] == f"{wanted}\n"


def test_what_may_move_is_found_and_not_pinned() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        mark_process(process.pid, Mark(LINEAGE, 2, floats=True))
        assert not find_obstacle(process.pid)
        assert list_chosen(Choice(LINEAGE, spared=(1,))) == [process.pid]
        assert list_chosen(Choice(LINEAGE, spared=(2,))) == []
    assert list_chosen(Choice(LINEAGE)) == []


def test_a_daemons_sessions_do_not_count() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        mark_process(process.pid, Mark(LINEAGE, 1, service=True, sessions=True, main=process.pid))
        assert find_obstacle(process.pid) == A_SERVICE
        mark_process(process.pid, Mark(LINEAGE, 1, service=True, sessions=True, main=1))
        assert not find_obstacle(process.pid)
        assert list_chosen(Choice(LINEAGE)) == []
        assert list_chosen(Choice(LINEAGE, sessions=True)) == [process.pid]
