# SPDX-License-Identifier: GPL-2.0-or-later
"""The mark by which keepalive knows the processes that a program has started."""

from __future__ import annotations

import os
import subprocess
import sys

from ssi.node.keepalive.family import is_pinned, make_limits, mark_process

# A grandchild with an environment of its own, which prints its parent's limit.
CHILD = "import os, resource, sys; print(resource.getrlimit(resource.RLIMIT_RTTIME)[0])"


def test_children_inherit_it_whatever_environment_they_have() -> None:
    words = ["sh", "-c", 'read go; env -i "$0" -c "$1"', sys.executable, CHILD]
    pipe = subprocess.PIPE
    with subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True) as process:
        assert not is_pinned(process.pid)
        mark_process(process.pid, 7, floats=False)
        assert is_pinned(process.pid)
        wanted = make_limits(os.getpid(), 7, floats=False)[-1][0]
        assert process.communicate("\n")[0] == f"{wanted}\n"


def test_what_may_move_is_not_pinned() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        mark_process(process.pid, 7, floats=True)
        assert not is_pinned(process.pid)
    assert not is_pinned(process.pid)
