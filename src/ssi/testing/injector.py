# SPDX-License-Identifier: GPL-2.0-or-later
"""Injects the faults of a test's cluster, and gives their warnings."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING

from ssi.common.names import NodeNames
from ssi.host.cluster.faults import BYPASS_WARNING, find_target, name_by_numbers, parse_fault
from ssi.host.cluster.requests import Fault
from ssi.testing.arguments import check_list, check_number, check_whole
from ssi.testing.blocks import FaultBlock, warn
from ssi.testing.history import History
from ssi.testing.runs import SEEDS
from ssi.testing.schedule import KINDS, OF_NETWORK, Schedule, Step, plan_steps
from ssi.testing.timing import Timing

if TYPE_CHECKING:
    from ssi.testing.cluster import Cluster

WRITEBACK_S = 0.2
"""The time in which a node writes its dirty pages to a disk that tears writes."""


class Injector:
    """Injects the faults of one cluster."""

    def __init__(self, cluster: Cluster, timing: Timing) -> None:
        self._cluster = cluster
        self._timing = timing
        self._blocks, self._schedules, self._steps = (itertools.count(1) for _ in range(3))
        self.history = History()
        self.injected: dict[int, str] = {}
        """The random faults so far, by the numbers that SSI_FAULTS uses."""
        self.names = NodeNames()
        self.must_warn = False
        """Whether the warning about faults in a single system image is still to be given."""

    def spell(self, *nodes: int) -> list[str]:
        """Return the words for nodes in a fault: their host names if they have roles."""
        return [self.names.hosts.get(node, str(node)) for node in nodes]

    def note(self, verb: str, nodes: Sequence[int], *more: object) -> None:
        """Add an event that has no duration to the history."""
        self.history.note(" ".join([verb, *self.spell(*nodes), *map(str, more)]), *nodes)

    def warn(self, fault: str, reasons: Sequence[str]) -> None:
        """Warn of each reason why a fault has no effect, and once of a single system image."""
        if self.must_warn:
            self.must_warn = False
            warn(BYPASS_WARNING)
        for reason in reasons:
            if reason != BYPASS_WARNING:
                warn(f"{fault}: {reason}")

    def make_block(self, words: Sequence[str]) -> FaultBlock[None]:
        """Return the block of ``ssi fault WORDS``."""
        return FaultBlock(" ".join(words), partial(self._holding, words, self.warn))

    def make_random_block(
        self, seed: int | None, kinds: Sequence[str], seconds: float
    ) -> FaultBlock[Schedule]:
        """Return the block of `Cluster.random_faults`."""
        repeating = seed
        if seed is None:
            repeating = self._cluster.seed
            seed = repeating + SEEDS * (next(self._schedules) - 1)
        title = f"random faults with seed {seed} (SSI_SEED={repeating} repeats them)"
        has_network = len(self._cluster.nodes) > 1
        possible = [kind for kind in KINDS if has_network or kind not in OF_NETWORK]
        kinds = check_list("kinds", kinds) or possible
        if wrong := {*kinds} - {*possible}:
            raise ValueError(f"kinds: {min(wrong)!r} is not one of {', '.join(possible)}")
        plan = check_whole("seed", seed), kinds, check_number("seconds", seconds)
        return FaultBlock("random faults", partial(self._play, title, *plan))

    def _play(
        self, title: str, seed: int, kinds: Sequence[str], seconds: float
    ) -> AbstractContextManager[Schedule]:
        self.warn("random faults", [])
        self.history.note(title)
        steps = map(self._select, plan_steps(seed, sorted(self._cluster.status()), kinds, seconds))
        schedule = Schedule(seed, self._timing.clock, title)
        return schedule._playing(steps, self._holding_step)  # noqa: SLF001

    def _select(self, step: Step) -> Step:
        """Number the next random fault, and leave it out unless it is wanted."""
        number, wanted = next(self._steps), self._timing.faults
        if wanted is not None and number not in wanted:
            return dataclasses.replace(step, words=())
        self.injected[number] = " ".join(step.words)
        return step

    @contextlib.contextmanager
    def _holding_step(self, words: Sequence[str]) -> Iterator[None]:
        """Apply one step. There are no warnings: a schedule cannot know when programs send."""
        if words[0] != "crash":
            with self._holding(words, lambda *_: None):
                yield
            return
        with self._holding(["tear", *words[1:]], lambda *_: None):
            self._cluster.sleep(WRITEBACK_S)
            self._cluster.crash(int(words[1]))
        yield
        self._cluster.boot(int(words[1]))

    @contextlib.contextmanager
    def _holding(
        self, words: Sequence[str], complain: Callable[[str, Sequence[str]], None]
    ) -> Iterator[None]:
        block, name = f"block {next(self._blocks)}", " ".join(words)
        ask = self._cluster._ask  # noqa: SLF001 - not part of the public API
        change = parse_fault(name_by_numbers(words, self.names))
        answer = ask(Fault([change], block))
        with self.history.lasting(name, *filter(None, [find_target(change)])):
            try:
                complain(name, answer.warnings)
                yield
            finally:
                answer = ask(Fault([], block))
        complain(name, answer.warnings)
