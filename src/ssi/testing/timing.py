# SPDX-License-Identifier: GPL-2.0-or-later
"""What a Cluster does differently in real time and in a replay. It chooses a Timing once."""

from __future__ import annotations

import contextlib
import os
import warnings
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, cast

from ssi.common.errors import BuildError, SsiError, UsageError
from ssi.host.cluster.client.clock import REAL, Clock, find_clock
from ssi.host.replay.settings import Replay, read_spin_limit
from ssi.testing.arguments import check_whole, refuse
from ssi.testing.blocks import find_caller
from ssi.testing.runs import (
    Plan,
    ReplayWarning,
    Run,
    choose_seed,
    describe_host,
    explain_origins,
    read_faults,
    render_faults,
)

if TYPE_CHECKING:
    from ssi.host.cluster.client.virtualclock import VirtualClock


class Timing:
    """Real time."""

    replay: Replay | None = None
    """The setting for the start."""

    def __init__(self, seed: int | None) -> None:
        self.seed = choose_seed() if seed is None else seed
        self.clock: Clock = REAL
        self._began_s = 0.0
        self.faults = read_faults()
        """The numbers of the random faults to inject; None for all."""
        self.is_stopped = False
        """Whether the test was stopped at a given time, so that the cluster must be kept."""

    @property
    def digest(self) -> str | None:
        """The digest of the run so far."""
        return None

    @property
    def is_interrupted(self) -> bool:
        """Whether the run has ended early, with the same error in all threads."""
        return False

    def read(self) -> float:
        """Return the seconds since the cluster's start."""
        return self.clock.read() - self._began_s

    @contextlib.contextmanager
    def starting(self) -> Iterator[None]:
        """Let the cluster start during the block."""
        self._began_s = self.clock.read()
        yield

    def begin(self, control: Path, number: int) -> None:
        """Note that the cluster has started."""

    def refuse(self, what: str, instead: str) -> None:
        """Raise UsageError if something that works in real time must not be done."""

    def conclude(self, faults: Mapping[int, str]) -> list[str]:  # noqa: ARG002
        """Record the result so far; return the lines for a failure's report."""
        return []

    def release(self) -> None:
        """End the test's part in the cluster's time."""

    def close(self) -> None:
        """Free all resources."""


class ReplayTiming(Timing):
    """Virtual time."""

    clock: VirtualClock

    def __init__(self, seed: int | None, plan: Plan) -> None:
        super().__init__(plan.seed if seed is None else seed)
        read_spin_limit()  # the supervisor would report a wrong value too late
        self._plan = plan
        self._origin = ""
        if plan.faults is not None:
            self.faults = plan.faults
        trace = plan.traces / str(len([*plan.traces.iterdir()])) if plan.traces else None
        if trace:
            trace.touch()
        self.replay = Replay(self.seed, trace=os.fspath(trace or ""))

    @property
    def digest(self) -> str | None:
        return self.clock.digest if self._origin else None

    @property
    def is_interrupted(self) -> bool:
        return bool(self.clock.error)

    @contextlib.contextmanager
    def starting(self) -> Iterator[None]:
        __tracebackhide__ = True
        try:
            yield
        except SsiError as error:
            if not isinstance(error, UsageError | BuildError):
                error.add_note(f"SSI_SEED={self.seed} repeats this start")
            raise

    def begin(self, control: Path, number: int) -> None:
        self.clock = cast("VirtualClock", find_clock(control))
        self._plan.runs[self] = None
        self._origin = f"{self.clock.replay.images}-{describe_host()}"
        if self._plan.stop:
            seconds, make_error = self._plan.stop
            self.clock.stop_at(seconds, lambda: make_error(self._note_stop(number)))
        earlier = os.environ.get("SSI_ORIGIN") or self._plan.origin
        # The printed origin is that of the test's first cluster.
        is_first = len(self._plan.runs) == 1
        if earlier and is_first and (causes := [*explain_origins(earlier, self._origin)]):
            text = (
                f"the seed {self.clock.replay.seed} is from a run with {' and '.join(causes)}, so "
                "this run is a different one"
            )
            warnings.warn_explicit(text, ReplayWarning, *find_caller())

    def _note_stop(self, number: int) -> str:
        self.is_stopped = True
        self._plan.held = (
            f"cluster {number} is held at {self.clock.read():.6f} s: look into it with `ssi exec "
            f"-c {number} -it 1 bash` or `ssi gdb -c {number} 1`, and remove it with `ssi stop "
            f"{number}; ssi clean --kept {number}`"
        )
        return self._plan.held

    def refuse(self, what: str, instead: str) -> None:
        __tracebackhide__ = True
        raise UsageError(f"a replay cannot {what}; {instead}")

    def conclude(self, faults: Mapping[int, str]) -> list[str]:
        clock, replay = self.clock, self.clock.replay
        run = self._plan.runs[self] = Run(
            replay.seed, self._origin, clock.digest, clock.read(), replay.trace, dict(faults)
        )
        if clock.error:
            self.release()  # so that a report can still ask the supervisor
        variables = " ".join(list_variables(run, self.faults))
        return [f"{run}; {variables} repeats this run", *clock.notes]

    def release(self) -> None:
        self.clock.release()

    def close(self) -> None:
        self.clock.close()


def choose_timing(replay: object, seed: object, plan: Plan | None) -> Timing:
    """Return the timing for these arguments of Cluster; raises TypeError."""
    __tracebackhide__ = True
    if not isinstance(replay, bool):
        refuse("replay", "True or False", replay)
    given = None if seed is None else check_whole("seed", seed)
    return ReplayTiming(given, plan or Plan()) if replay else Timing(given)


def list_variables(run: Run, faults: frozenset[int] | None) -> Iterator[str]:
    """Yield the environment variables that repeat a run."""
    yield f"SSI_SEED={run.seed}"
    if faults is not None:
        yield f"SSI_FAULTS={render_faults(faults)}"
    yield f"SSI_ORIGIN={run.origin}"
