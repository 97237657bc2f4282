# SPDX-License-Identifier: GPL-2.0-or-later
"""The single system image under crashes, joins and migrations that overlap, one seed at a time.

`make soak` tries 100 seeds. A failure repeats exactly, so `-m soak -k '[SEED]'` finds it again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import sys

import pytest

from ssi.testing import Job, NodeLost, wait_until
from support.marks import in_soak
from support.replays import CAN_REPLAY, replayed

pytestmark = CAN_REPLAY

FIRST = int(os.environ.get("SOAK_FIRST_SEED", "1"))
NODES = 1, 2, 3
ROUNDS = 8
MOVE_S, JOIN_S = 0.2, 1.5
"""A migration and a join take about this much virtual time."""

COUNTER = """
import itertools, os, sys, time
path, is_attached = sys.argv[1], sys.argv[2] == "True"
if not is_attached:
    reading, writing = os.pipe()
    if os.fork():
        os.close(writing)
        os.read(reading, 1)
        os._exit(0)
    os.setsid()
print(os.getpid(), flush=True)
if not is_attached:
    null = os.open(os.devnull, os.O_RDWR)
    for fd in range(3):
        os.dup2(null, fd)
    os.closerange(3, 9)
file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
for number in itertools.count():
    os.write(file, b"%d\\n" % number)
    os.write(1, b"%d\\n" % number)
    time.sleep(0.05)
"""


@dataclasses.dataclass
class Counter:
    """A process that appends numbers to a shared file and, if attached, to its home's pipe."""

    job: Job
    pid: int
    path: str
    is_attached: bool
    node: int
    targets: set[int] = dataclasses.field(default_factory=set)
    """The nodes to which it was told to move in this round."""

    def may_die_with(self, victim):
        return victim in {self.node, *self.targets} or (
            self.is_attached and victim == self.job.node
        )


class Soak:
    def __init__(self, cluster):
        self.cluster = cluster
        self.random = cluster.random
        self.up = [*NODES]
        self.counters = []
        self.started = 0

    def say(self, text):
        sys.stdout.write(f"{self.cluster.now():10.6f} {text}\n")

    def run(self, *argv, **options):
        return self.cluster.node(self.random.choice(self.up)).run(*argv, timeout=60, **options)

    def start_counter(self):
        self.started += 1
        home, path = self.random.choice(self.up), f"/root/counter{self.started}"
        is_attached = self.random.random() < 0.5
        job = self.cluster.node(home).spawn("python3", "-IS", "-c", COUNTER, path, str(is_attached))
        pid = int(job.wait_for_output(r"(\d+)\n")[1])
        self.counters.append(Counter(job, pid, path, is_attached, home))
        self.say(f"node{home} has started {pid}, {'at' if is_attached else 'de'}tached")

    def migrate(self, counter, target, asker, delay_s):
        """Return the command's result; None if its node was lost."""
        self.cluster.sleep(delay_s)
        self.say(f"node{asker}: migrate {target} {counter.pid}")
        with contextlib.suppress(NodeLost):
            argv = "migrate", target, counter.pid
            done = self.cluster.node(asker).run(*argv, check=False, timeout=120)
            self.say(f"{counter.pid}: status {done.returncode} {done.stderr.strip()}")
            return done
        return None

    def change_members(self):
        """Crash or boot a node, or do neither; return the node that has crashed."""
        self.cluster.sleep(self.random.uniform(0, 1.5 * MOVE_S))
        if down := sorted({*NODES} - {*self.up}):
            self.say(f"boot {down}")
            self.cluster.boot(*down)
            self.up = [*NODES]
        elif self.random.random() < 0.7:
            self.up.remove(victim := self.random.choice(self.up))
            self.say(f"crash {victim}")
            self.cluster.crash(victim)
            return victim
        return None

    def play_round(self):
        while len(self.counters) < 3:
            self.start_counter()
        moves = []
        for counter in self.random.sample(self.counters, 2):
            counter.targets = {target := self.random.choice(sorted({*self.up} - {counter.node}))}
            delay_s = self.random.uniform(0, MOVE_S / 2 if len(self.up) == len(NODES) else JOIN_S)
            how = counter, target, self.random.choice(self.up), delay_s
            moves.append((counter, target, self.cluster.thread(self.migrate, *how)))
        victim = self.change_members()
        results = [(counter, target, thread.join()) for counter, target, thread in moves]
        if not all(done for _, _, done in results):
            self.cluster.sleep(5)  # a migration continues without the command that asked for it
        wait_until(self.is_agreed, "the nodes agree on the members")
        self.counters = [one for one in self.counters if self.check(one, victim)]
        for counter, target, done in results:
            assert victim or not done.returncode or "is booting" in done.stderr, done.stderr
            if done and not done.returncode and counter in self.counters:
                assert counter.node == target, counter

    def is_agreed(self):
        rows = self.cluster.status()
        assert sorted(rows) == self.up, "a node was lost"
        return all(list(row["members"]) == self.up for row in rows.values())

    def find(self, counter):
        """Return the node of a process according to each node; empty for none."""
        argv = "where_pid", counter.pid
        return {self.cluster.node(one).run(*argv, check=False).stdout.strip() for one in self.up}

    def read_numbers(self, counter):
        lines = self.run("cat", counter.path, check=False).stdout.splitlines()
        wrong = [(number, line) for number, line in enumerate(lines) if line != str(number)]
        assert not wrong[:3], f"{counter} has written a gap or a repetition"
        return len(lines)

    def check(self, counter, victim):
        """Check that a counter runs once, or had a reason to die; return whether it runs."""
        before = self.read_numbers(counter)
        if counter.is_attached and victim == counter.job.node:
            wait_until(lambda: self.find(counter) == {""}, f"{counter.pid} dies of its lost pipe")

        def find_settled():
            places = self.find(counter)
            is_settled = places == {""} or (
                len(places) == 1 and self.read_numbers(counter) > before
            )
            return is_settled and places

        [place] = wait_until(find_settled, f"{counter.pid} is known to count or to be gone")
        if counter.is_attached:
            printed = counter.job.stdout.splitlines()[1:]
            assert printed == [*map(str, range(len(printed)))], f"{counter.pid} has misprinted"
        if not place:
            assert counter.may_die_with(victim), f"{counter} has died without its nodes"
            assert counter.job.wait() or not counter.is_attached
            self.say(f"{counter.pid} is gone")
            return False
        assert int(place) in {counter.node, *counter.targets} - {victim}, counter
        assert counter.job.poll() is None or not counter.is_attached, counter.job.stderr
        counter.node, counter.targets = int(place), set()
        return True

    def finish(self):
        for counter in self.counters:
            self.run("kill", counter.pid)
            assert counter.job.wait() == (128 + 15 if counter.is_attached else 0)
        listing = "env", "-u", "SSI_PROC", "pgrep", "-af", "/root/counte[r]"
        wait_until(lambda: not self.run(*listing, check=False).stdout, "all counters are gone")
        assert not [row for row in self.cluster.status().values() if row["trouble"]]


@pytest.mark.parametrize("seed", [0, *map(in_soak, range(FIRST, FIRST + 100))])
def test_crashes_joins_and_migrations(seed):
    with replayed(seed, len(NODES), separate=False, memory=256) as cluster:
        soak = Soak(cluster)
        for _ in range(ROUNDS):
            soak.play_round()
        soak.finish()
