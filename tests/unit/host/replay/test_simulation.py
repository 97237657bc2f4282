# SPDX-License-Identifier: GPL-2.0-or-later
"""The order of slices and timers in virtual time, with kernels that are only imitated."""

import asyncio

from hypothesis import given
from hypothesis import strategies as st

from ssi.host.replay.loop import VirtualLoop
from ssi.host.replay.settings import NEVER, SECOND, Replay
from ssi.host.replay.simulation import Simulation

MS = 10**6


class Guest:
    """Works for a while, sleeps for a while, and so on."""

    def __init__(self, simulation, work_ns, sleep_ns):
        self.simulation = simulation
        self.work_ns, self.sleep_ns, self.left_ns = work_ns, sleep_ns, work_ns
        self.now_ns = self.wake_ns = 0
        self.is_slow = False
        simulation.guests.append(self)

    def begin_slice(self, now_ns, until_ns):
        assert self.now_ns <= now_ns < until_ns
        used_ns = min(self.left_ns, until_ns - now_ns)
        self.now_ns = self.wake_ns = now_ns + used_ns
        self.left_ns -= used_ns
        if not self.left_ns:
            self.left_ns, self.wake_ns = self.work_ns, self.now_ns + self.sleep_ns

    def wait_for_slice(self, _):
        if self.is_slow:
            self.is_slow = False
            return None
        self.simulation.record(b"%d %d" % (self.work_ns, self.now_ns), str)
        return self.now_ns

    def explain_delay(self):
        return ""


def run(seed, deadlines=(), *, is_slow=False):
    simulation = Simulation(Replay(seed))
    guests = [Guest(simulation, work * MS, sleep * MS) for work, sleep in ((1, 7), (3, 2), (5, 40))]
    seen = []

    def look():
        assert all(guest.now_ns <= simulation.now_ns for guest in guests)
        seen.append((simulation.now_ns, simulation.digest))

    for time_ms in range(0, 100, 9):
        simulation.call_at(time_ms * MS, look)
    for deadline_ns in *sorted(deadlines), 200 * MS:
        while simulation.now_ns < deadline_ns or simulation.is_in_round:
            guests[0].is_slow = is_slow and not simulation.is_in_round
            simulation.step(deadline_ns, 0)
    return seen


@given(st.integers(0, 1000), st.lists(st.integers(0, 100 * MS)), st.booleans())
def test_deadlines_and_slow_slices_do_not_change_the_run(seed, deadlines, is_slow):
    assert run(seed, deadlines, is_slow=is_slow) == run(seed)


def test_the_seed_changes_the_run():
    assert len({run(seed)[-1] for seed in range(10)}) == 10


def test_the_loop_skips_idle_time_and_keeps_the_order_of_equal_timers():
    simulation, order = Simulation(Replay(1, epoch_ns=10**18)), []

    async def main():
        loop = asyncio.get_running_loop()
        timers = [loop.call_later(3600, order.append, number) for number in range(20)]
        loop.call_later(3599, timers[3].cancel)
        assert await asyncio.to_thread(int, "7") == 7
        assert loop.time() == 0
        await asyncio.sleep(3600)

    def idle(_):
        simulation.step(NEVER, 0)

    with asyncio.Runner(loop_factory=lambda: VirtualLoop(simulation, idle)) as runner:
        runner.run(main())
    assert order == [0, 1, 2, *range(4, 20)]
    assert 0 <= simulation.now_ns - 10**18 - 3600 * SECOND < 10
