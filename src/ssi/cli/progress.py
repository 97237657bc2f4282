# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows the progress of a build: as bars on a terminal, and as timed lines elsewhere."""

from __future__ import annotations

import contextlib
import copy
import time
from collections.abc import Iterator

from rich.console import Console
from rich.progress import (
    BarColumn,
    Progress,
    SpinnerColumn,
    TaskID,
    TextColumn,
    TimeElapsedColumn,
    TimeRemainingColumn,
)

from ssi.host.build.options import Report

talk = Console(stderr=True, highlight=False, soft_wrap=True)
"""The console that shows the progress."""

EVERY_S = 20.0
"""The interval between two progress lines of a long step."""
ESTIMATE_FROM_PERCENT = 10
"""An estimate from a smaller share of the work can be hours too long on a busy host."""


def render_duration(seconds: float) -> str:
    """Return a duration such as "2 min 05 s"."""
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest:02} s" if minutes else f"{rest} s"


class TimedLines(Report):
    """Prints progress as lines that show the time since the start, for logs and CI."""

    def __init__(self) -> None:
        self._name = ""
        self._start = self._step_start = self._last = time.monotonic()

    def note(self, text: str) -> None:
        talk.print(f"[{time.monotonic() - self._start:6.1f} s] {text}", markup=False)

    def beside(self) -> Report:
        return copy.copy(self)

    def step(self, name: str) -> None:
        self._name = name
        self._step_start = self._last = time.monotonic()
        self.note(name)

    def progress(self, done: int, total: int) -> None:
        """Print the step's progress and estimated remaining time, every EVERY_S at most."""
        now = time.monotonic()
        if now - self._last < EVERY_S or not done:
            return
        self._last = now
        left = (now - self._step_start) / done * max(0, total - done)
        percent = 100 * done // max(done, total)
        estimate = (
            f", about {render_duration(left)} left" if percent >= ESTIMATE_FROM_PERCENT else ""
        )
        self.note(f"  {self._name}: {percent}% done{estimate}")


class Bars(Report):
    """Shows progress as one bar for each step."""

    def __init__(self, bars: Progress) -> None:
        self._bars = bars
        self._task: TaskID | None = None

    def beside(self) -> Report:
        return Bars(self._bars)

    def finish(self) -> None:
        """Fill the last bar."""
        if self._task is not None:
            self._bars.update(self._task, total=1, completed=1)
            self._bars.stop_task(self._task)
            self._task = None

    def step(self, name: str) -> None:
        self.finish()
        self._task = self._bars.add_task(name, total=None)

    def progress(self, done: int, total: int) -> None:
        if self._task is not None:
            self._bars.update(self._task, completed=done, total=total)

    def note(self, text: str) -> None:
        """Print the note above the bars."""
        self._bars.console.print(text, markup=False)


@contextlib.contextmanager
def reporting() -> Iterator[Report]:
    """Yield a report that shows progress on standard error."""
    if not talk.is_terminal:
        yield TimedLines()
        return
    columns = (
        SpinnerColumn(finished_text="✓"),
        TextColumn("{task.description}"),
        BarColumn(),
        TimeElapsedColumn(),
        TextColumn("left"),
        TimeRemainingColumn(),
    )
    with Progress(*columns, console=talk) as bars:
        report = Bars(bars)
        yield report
        report.finish()
