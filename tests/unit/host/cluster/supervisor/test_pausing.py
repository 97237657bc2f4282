# SPDX-License-Identifier: GPL-2.0-or-later
"""The deadlines of fences and boots leave a pause out. The clock is simulated."""

import asyncio
import selectors
from functools import partial
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from ssi.common.arbiter import Arbiter, NodeState
from ssi.common.changes import Changes
from ssi.common.errors import TimedOut
from ssi.common.hostmessages import Fence
from ssi.common.nodes import FEW
from ssi.host.cluster.supervisor.fencing import GRACE_TOKENS, RECORD_S, Fencing
from ssi.host.cluster.supervisor.pausing import USER, Pausing
from ssi.host.cluster.supervisor.starting import BOOT_EACH_S, BOOT_S, Starting
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.uml import pauses

PAUSE_S = 3600


class Clock(selectors.SelectSelector):
    """Jumps to the loop's next timer."""

    now_s = 1.0

    def select(self, timeout=None):
        assert timeout is not None, "the tasks would wait for ever"
        self.now_s += timeout + 1e-6
        return []

    def monotonic(self):
        return self.now_s

    def monotonic_ns(self):
        return int(self.now_s * 1e9)

    def make_loop(self):
        loop = asyncio.SelectorEventLoop(self)
        loop.time = self.monotonic
        return loop


@pytest.fixture
def supervisor(monkeypatch):
    """The supervisor of two nodes that see each other."""
    monkeypatch.setattr(pauses, "time", clock := Clock())
    paused, changes = pauses.Pauses(), Changes()
    hosts = Mock(pauses=paused, count_cpus=lambda _: 1)
    hosts.pause = partial(paused.begin, guarded=False)
    hosts.resume = AsyncMock(side_effect=paused.end)
    nodes = {node: NodeState(frozenset({1, 2}), admitted=True, votes=True) for node in (1, 2)}
    pausing, arbiter = Pausing(hosts, {}, changes), Arbiter(nodes)
    yield MagicMock(
        clock=clock,
        hosts=hosts,
        changes=changes,
        pausing=pausing,
        _arbiter=arbiter,
        crash=AsyncMock(),
    )
    # pytest keeps the fixture's value, and the pauses' descriptors end only with their object.
    hosts.pauses = hosts.pause = hosts.resume.side_effect = None


def measure(supervisor, work, pause_at_s=1):
    """Pause the cluster during `work`; return the seconds of the work, less those of the pause."""

    async def pause():
        await asyncio.sleep(pause_at_s)
        await supervisor.pausing.hold(USER)
        await asyncio.sleep(PAUSE_S)
        await supervisor.pausing.release(USER)

    async def run():
        began_s, pausing = supervisor.clock.now_s, asyncio.create_task(pause())
        await work
        pausing.cancel()
        return round(supervisor.clock.now_s - began_s) - PAUSE_S

    with asyncio.Runner(loop_factory=supervisor.clock.make_loop) as runner:
        return runner.run(run())


async def time_out(work):
    with pytest.raises(TimedOut):
        await work


@pytest.mark.parametrize("pause_at_s", [1, GRACE_TOKENS + 1], ids=["verdict", "record"])
def test_a_fence_has_its_whole_time(supervisor, pause_at_s):
    fencing = Fencing(
        supervisor._arbiter, supervisor.changes, supervisor.crash, Mock(), 1000, supervisor.pausing
    )
    fence = fencing._fence(Mock(number=1), Fence(2, "id"))
    assert measure(supervisor, fence, pause_at_s) == GRACE_TOKENS + RECORD_S


def test_the_voters_have_their_whole_time_to_notice_a_death(supervisor):
    assert measure(supervisor, time_out(Supervisor._wait_noticed(supervisor, 2, 10))) == 10


def test_a_boot_has_its_whole_time(supervisor):
    supervisor.members = {}
    supervisor.boot = AsyncMock(return_value=Mock(ready=False, trouble=""))
    assert measure(supervisor, time_out(Starting(supervisor, [1]).run())) == BOOT_S + BOOT_EACH_S


@pytest.mark.parametrize(
    ("has_ring", "steps", "step"),
    [(False, 2, 0), (True, 3, 0), (True, 3, 1), (True, 3, 2)],
    ids=["ring", "journals", "mount", "services"],
)
def test_a_joiner_of_a_large_cluster_has_the_whole_time_of_each_step(
    supervisor, has_ring, steps, step
):
    supervisor.members = dict.fromkeys(range(1, FEW + 1))
    supervisor.journals.are_awaited = True
    stuck = Mock(has_ring=has_ring, is_held=False, ready=False, trouble="")
    supervisor.boot = AsyncMock(return_value=stuck)
    start, step_s = Starting(supervisor, [FEW + 1]).run(), BOOT_S + BOOT_EACH_S * (FEW + 1)
    assert measure(supervisor, start, step * step_s + 1) == steps * step_s
