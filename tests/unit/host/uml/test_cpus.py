# SPDX-License-Identifier: GPL-2.0-or-later
"""Which CPU a node keeps to."""

import asyncio
import contextlib
import os
import signal
import subprocess

import pytest

from ssi.host.cpuload import find_free
from ssi.host.uml.cpus import Cpus, find_crowded


def test_all_of_a_node_keeps_to_one() -> None:
    command = "sleep 100 & sleep 100 & echo ready; wait"
    with subprocess.Popen(
        ["sh", "-c", command], stdout=subprocess.PIPE, start_new_session=True
    ) as node:
        assert node.stdout
        node.stdout.readline()
        with Cpus().binding(1, node.pid):
            children = subprocess.check_output(["pgrep", "-g", str(node.pid)], text=True).split()
        kept = [os.sched_getaffinity(int(pid)) for pid in children]
        os.killpg(node.pid, signal.SIGKILL)
    assert len(kept) == 3
    assert kept[0] == kept[1] == kept[2]
    assert len(kept[0]) == 1


@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="needs two CPUs")
def test_each_of_three_booting_nodes_has_one_of_two_cpus_for_itself_in_turn():
    def find_lone():
        bound = [os.sched_getaffinity(group) for group in groups]
        [lone] = (node for node, own in enumerate(bound, 1) if bound.count(own) == 1)
        return lone

    async def follow():
        seen, rotating = [find_lone()], asyncio.create_task(cpus.rotate({1, 2, 3}))
        while len(seen) < 6:
            await asyncio.sleep(0)
            seen += {find_lone()} - {seen[-1]}
        rotating.cancel()
        return seen

    with contextlib.ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, allowed := os.sched_getaffinity(0))
        os.sched_setaffinity(0, sorted(allowed)[:2])
        cpus, groups = Cpus(), []
        for node in 1, 2, 3:
            kernel = subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True)
            groups.append(stack.enter_context(kernel).pid)
            stack.enter_context(cpus.binding(node, kernel.pid))
        assert asyncio.run(asyncio.wait_for(follow(), 60)) == [2, 3, 1, 2, 3, 1]


@pytest.mark.parametrize(
    ("idle", "free", "full"),
    [
        ({0: 0.0, 1: 0.9}, 1, {0}),
        ({0: 0.0, 1: 0.4}, 1, set()),
        ({0: 0.3, 1: 0.9}, 1, set()),
        ({0: 0.05, 1: 0.6, 2: 0.0, 3: 0.7}, 3, {0, 2}),
    ],
)
def test_a_node_goes_only_from_a_full_one_to_an_idle_one(
    idle: dict[int, float], free: int, full: set[int]
) -> None:
    assert find_free(idle) == (free, full)


def test_one_that_has_its_cpu_for_itself_stays() -> None:
    assert find_crowded({}) == 0
    assert find_crowded({11: 0.97}) == 0
    assert find_crowded({11: 0.5, 12: 0.4}) == 11
    assert find_crowded({11: 0.95, 12: 0.03}) == 12
    assert find_crowded({11: 0.95, 12: 0.01}) == 0
