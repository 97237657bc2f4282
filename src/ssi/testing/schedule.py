# SPDX-License-Identifier: GPL-2.0-or-later
"""Injects random faults, one after the other, in an order that a seed determines."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager

from ssi.common.wire import Value
from ssi.host.cluster.client.clock import REAL, Clock
from ssi.testing.blocks import warn
from ssi.testing.tasks import Task

OF_NETWORK = "partition", "cut", "drop", "delay", "reorder", "duplicate"
KINDS = *OF_NETWORK, "pause", "skew", "drift", "slow_disk", "crash"
SHOWN = 20
"""The number of recent faults that a failure's note shows."""


class Step(Value):
    """One fault, as arguments of `ssi fault` or as `crash NODE SEED`, and the pause after it."""

    words: tuple[str, ...]
    """Empty for a fault that is left out. Its time still passes."""
    fault_s: float
    rest_s: float


def _choose_words(chance: random.Random, kind: str, nodes: Sequence[int]) -> str:
    order = [*map(str, chance.sample(nodes, len(nodes)))]
    node, sign, amount = order[0], chance.choice("+-"), chance.randint(1, 10)
    minority = sorted(order[: chance.randint(1, max(1, len(nodes) // 2))], key=int)
    return {
        "partition": f"partition {','.join(minority)}",
        "cut": f"cut {node} {order[-1]}",
        "drop": f"drop all {3 * amount}%",
        "delay": f"delay all {20 * amount}ms±{10 * amount}ms",
        "reorder": f"reorder all {5 * amount}%",
        "duplicate": f"duplicate all {5 * amount}%",
        "pause": f"pause {node}",
        "skew": f"skew {node} {sign}{2**amount}s",
        "drift": f"drift {node} {sign}{amount}%",
        "slow_disk": f"disk {node} slow {20 * amount}ms",
        "crash": f"crash {node} {chance.randrange(10**6)}",
    }[kind]


def plan_steps(
    seed: int, nodes: Sequence[int], kinds: Sequence[str], seconds: float
) -> Iterator[Step]:
    """Yield steps endlessly; each round contains each kind once."""
    chance = random.Random(seed)
    while True:
        for kind in chance.sample(sorted(kinds), len(kinds)):
            words = tuple(_choose_words(chance, kind, nodes).split())
            yield Step(words, seconds * chance.uniform(0.5, 1.5), seconds * chance.uniform(0.5, 1))


class Schedule:
    """The random faults of one block. `Cluster.random_faults` yields this object."""

    def __init__(self, seed: int, clock: Clock | None = None, title: str = "") -> None:
        """Tests do not call this constructor; they use `Cluster.random_faults`."""
        self._clock = clock or REAL
        self._title = title
        self.seed = seed
        """The seed that reproduces this sequence of faults."""
        self.faults: list[str] = []
        """The faults injected so far, each as arguments of `ssi fault` or as `crash NODE SEED`."""
        self._timeline: list[str] = []
        self._ended = 0
        self._is_over = False
        self._error: Exception | None = None
        self._changed = self._clock.make_condition()

    def wait(self, count: int) -> None:
        """Wait until `count` faults have been injected and removed since the block began."""
        with self._changed:
            self._changed.wait_for(lambda: self._ended >= count or self._error or self._is_over)
        if self._error:
            raise self._error

    def _describe(self) -> str:
        return "\n".join([self._title, *self._timeline[-SHOWN:]])

    def _sleep(self, seconds: float) -> bool:
        """Sleep; return False if the block has ended."""
        with self._changed:
            self._changed.notify_all()
            return not self._changed.wait_for(lambda: self._is_over, seconds)

    def _play(self, steps: Iterator[Step], enter: Enter) -> None:
        began_s = self._clock.read()
        try:
            for step in steps:
                if step.words:
                    self.faults.append(text := " ".join(step.words))
                    at_s = self._clock.read() - began_s
                    self._timeline.append(f"{at_s:6.1f} s  {text}, for {step.fault_s:.1f} s")
                with enter(step.words) if step.words else contextlib.nullcontext():
                    self._sleep(step.fault_s)
                self._ended += 1
                if not self._sleep(step.rest_s):
                    return
        except Exception as error:  # the test's thread raises it
            with self._changed:
                self._error = error
                self._changed.notify_all()

    @contextlib.contextmanager
    def _playing(self, steps: Iterator[Step], enter: Enter) -> Iterator[Schedule]:
        player = Task(self._clock, lambda: self._play(steps, enter))
        try:
            try:
                yield self
                if not self._ended and not self._error:
                    warn("random faults: the block is shorter than its first fault")
            finally:
                self._is_over = True
                self._sleep(0)
                player.join()
            self.wait(0)
        except BaseException as error:
            error.add_note(self._describe())
            raise


Enter = Callable[[Sequence[str]], AbstractContextManager[None]]
