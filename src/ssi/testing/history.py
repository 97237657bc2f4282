# SPDX-License-Identifier: GPL-2.0-or-later
"""Records the faults and the commands of a test, for its report."""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import shlex
import threading
from collections.abc import Iterator

from ssi.common.logline import render_time
from ssi.common.wire import Value
from ssi.host.cluster.client.clock import REAL, Clock
from ssi.host.cluster.client.job import Job, render_tail

MOST_COMMANDS = 2000
"""The history keeps only the latest commands."""


@dataclasses.dataclass
class FaultEntry:
    """A fault, a crash or a boot. Without `nodes`, it concerns the network or the cluster."""

    text: str
    nodes: tuple[int, ...]
    began_us: int
    ended_us: int | None
    """None while the fault is in force, and `began_us` if it has no duration."""


class CommandEntry(Value):
    """A command, or several runs of it in a row with the same result."""

    node: int
    text: str
    began_us: int
    ended_us: int | None
    status: int | None
    output: str
    runs: int = 1


def describe_job(job: Job) -> CommandEntry:
    """Return the present state of a job."""
    began_us, ended_us = job._times_us  # noqa: SLF001 - not public
    output = render_tail(job.stdout, job.stderr)
    return CommandEntry(
        job.node, shlex.join(job.args)[:2000], began_us, ended_us, job.returncode, output
    )


class History:
    """The events of one cluster. Any thread may add to it."""

    def __init__(self, clock: Clock = REAL) -> None:
        self._clock = clock
        self.faults: list[FaultEntry] = []
        self._commands = collections.deque[CommandEntry](maxlen=MOST_COMMANDS)
        self._adding = threading.Lock()

    def note(self, text: str, *nodes: int) -> FaultEntry:
        """Add an event that has no duration."""
        time_us = self._clock.read_date_us()
        self.faults.append(entry := FaultEntry(text, nodes, time_us, time_us))
        return entry

    @contextlib.contextmanager
    def lasting(self, text: str, *nodes: int) -> Iterator[None]:
        """Add a fault that is in force during the block."""
        entry = self.note(text, *nodes)
        entry.ended_us = None
        try:
            yield
        finally:
            entry.ended_us = max(self._clock.read_date_us(), entry.began_us + 1)

    def add_command(self, job: Job) -> None:
        """Add a command that has ended or has timed out."""
        new = describe_job(job)
        with self._adding:
            last = self._commands[-1] if self._commands else None
            if last and all(
                getattr(last, key) == getattr(new, key)
                for key in ("node", "text", "status", "output")
            ):
                self._commands[-1] = dataclasses.replace(
                    last, ended_us=new.ended_us, runs=last.runs + 1
                )
            else:
                self._commands.append(new)

    def list_commands(self) -> list[CommandEntry]:
        """Return the commands that `add_command` has got."""
        with self._adding:
            return [*self._commands]

    def render_faults(self) -> list[str]:
        """Return a line for the start and for the end of each fault, in the order of time."""
        lines = [(one.began_us, one.text) for one in self.faults]
        ended = (one for one in self.faults if one.ended_us and one.ended_us > one.began_us)
        lines += [(one.ended_us or 0, f"end of {one.text}") for one in ended]
        return [
            f"{render_time(time_us)} {text}"
            for time_us, text in sorted(lines, key=lambda line: line[0])
        ]
