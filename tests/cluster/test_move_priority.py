# SPDX-License-Identifier: GPL-2.0-or-later
"""A move runs ahead of a node's busy processes, and leaves its priority to no process."""

from __future__ import annotations

import pytest

from ssi.node.base.processes import URGENT
from ssi.testing import wait_until
from support.clusters import FIND_DAEMON, run_in_ramdisk, set_fault
from support.relatives import PROGRAM, Parent, check_empty, check_stays, move

NICE = """\
import os, threading
os.nice(7)
is_ready = threading.Event()
def rest():
    os.nice(5)
    is_ready.set()
    threading.Event().wait()
threading.Thread(target=rest, daemon=True).start()
is_ready.wait()
"""

LIST = f"""{FIND_DAEMON}
list() {{
    cat /proc/[0-9]*/task/*/stat 2>/dev/null | awk '$19 == {URGENT} {{ print $1, $2 }}' |
    while read -r thread name; do [ -e /proc/$daemon/task/$thread ] || echo "$name"; done
}}
"""

AT_FAULT = f"""{LIST}
cd /run/ssi/public; rm -f fault.reached
(until [ -e fault.reached ]; do sleep 0.05; done
list >/run/urgent; echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""


def read_nices(cluster, node, pid):
    """Return the nice values of a process's threads in the kernel of a node."""
    said = run_in_ramdisk(cluster, node, f"cut -d' ' -f19 /proc/{pid}/task/*/stat").out
    return sorted(map(int, said.split()))


def check_none_urgent(cluster):
    def list_urgent():
        return [run_in_ramdisk(cluster, node, f"{LIST} list").out for node in (1, 2, 3)]

    wait_until(lambda: not any(list_urgent()), "only ssid has its priority")


def move_watched(cluster, pid, target, node, point):
    """Move a process; return the names of the urgent threads of `node` at a point of the move."""
    assert run_in_ramdisk(cluster, node, AT_FAULT).status == 0
    set_fault(cluster, node, f"{point} wait")
    move(cluster, pid, target)
    return run_in_ramdisk(cluster, node, "cat /run/urgent; rm /run/urgent").out.split()


@pytest.fixture
def parent(trio):
    """A process on node 1 with two threads of low priority."""
    parent = Parent(trio, NICE + PROGRAM)
    yield parent
    trio.try_run(3, "pkill", "-KILL", "-f", "Has children, and tells")
    parent.end()
    check_empty(trio)


def test_criu_and_the_frozen_threads_are_urgent_only_during_a_move(trio, parent):
    parent.fork()
    urgent = move_watched(trio, parent.pid, 2, 1, "departure-dumped")
    assert sorted(urgent) == ["(criu)", "(python3)", "(python3)"]
    for node in 3, 1:
        assert move_watched(trio, parent.pid, node, node, "arrival-restoring").count("(criu)") >= 2
        check_none_urgent(trio)
        assert read_nices(trio, node, parent.pid) == [7, 12]


def test_a_killed_criu_leaves_the_threads_their_own_priority(trio, parent):
    set_fault(trio, 1, "departure-dumped criu")
    assert trio.try_run(3, "migrate", "2", parent.pid).status == 1
    assert read_nices(trio, 1, parent.pid) == [7, 12]


def test_a_failed_restore_leaves_ghost_and_stand_in_their_own_priority(trio, parent):
    move(trio, parent.fork(), 3)
    check_stays(trio, parent.pid, 3, said="the process cannot be restored")
    move(trio, parent.pid, 2)
    check_stays(trio, parent.pid, 1)
    check_none_urgent(trio)
    assert read_nices(trio, 1, parent.pid) == [7]
    assert read_nices(trio, 2, parent.pid) == [7, 12]
