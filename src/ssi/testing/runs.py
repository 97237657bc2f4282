# SPDX-License-Identifier: GPL-2.0-or-later
"""The settings that repeat a test's run, and the record by which two runs are compared."""

from __future__ import annotations

import dataclasses
import functools
import os
import re
import secrets
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from ssi.common.errors import UsageError
from ssi.common.wire import Value

SEEDS = 10**6
"""A random seed is below this number, so that it is easy to type."""
_OF_CPU = "vendor_id", "model", "model name", "stepping", "cache size", "flags"


class ReplayWarning(UserWarning):
    """A run with a given seed is not the run that has printed this seed."""


def read_seed() -> int | None:
    """Return the seed in the environment variable SSI_SEED, if any."""
    if not (text := os.environ.get("SSI_SEED")):
        return None
    if not re.fullmatch("[0-9]{1,18}", text):
        raise UsageError(f"SSI_SEED must be a whole number, not {text!r}")
    return int(text)


def choose_seed() -> int:
    """Return the seed in SSI_SEED, or else a random one."""
    return secrets.randbelow(SEEDS) if (seed := read_seed()) is None else seed


def read_faults() -> frozenset[int] | None:
    """Return the numbers of the random faults that SSI_FAULTS selects; None for all."""
    if not (text := os.environ.get("SSI_FAULTS")):
        return None
    if not re.fullmatch("none|[0-9]{1,9}(,[0-9]{1,9})*", text):
        raise UsageError(f"SSI_FAULTS must be numbers such as 2,5, or none, not {text!r}")
    return frozenset(() if text == "none" else map(int, text.split(",")))


def render_faults(numbers: frozenset[int]) -> str:
    """Return the value of SSI_FAULTS that selects these faults."""
    return ",".join(map(str, sorted(numbers))) or "none"


def _sum(text: str) -> str:
    return f"{zlib.crc32(text.encode()) >> 16:04x}"


@functools.cache
def describe_host() -> str:
    """Return short digests of the host's CPU model and kernel."""
    first = Path("/proc/cpuinfo").read_text().partition("\n\n")[0].splitlines()
    model = [line for line in first if line.partition(":")[0].strip() in _OF_CPU]
    return f"{_sum(str(model))}-{_sum(os.uname().release)}"


def explain_origins(earlier: str, present: str) -> Iterator[str]:
    """Yield what differs between two values of SSI_ORIGIN."""
    names = "other images", "another CPU model", "another kernel on the host"
    if not re.fullmatch(r"\w+-\w+-\w+", earlier):
        raise UsageError(f"SSI_ORIGIN must be copied from a failure's report, not be {earlier!r}")
    for name, one, other in zip(names, earlier.split("-"), present.split("-"), strict=True):
        if one != other:
            yield name


class Run(Value):
    """The state of a replay when its test has ended or failed."""

    seed: int
    origin: str
    """What the seed depends on: the images, the CPU model and the host's kernel."""
    digest: str
    seconds: float
    trace: str
    faults: dict[int, str]
    """The random faults that were injected, by their numbers."""

    def __str__(self) -> str:
        return f"seed {self.seed}, digest {self.digest} after {self.seconds:.6f} s of virtual time"


@dataclasses.dataclass
class Plan:
    """What the pytest plugin asks of the replays of the test that is running."""

    seed: int | None = None
    origin: str = ""
    """The origin of the run that is to be repeated."""
    faults: frozenset[int] | None = None
    traces: Path | None = None
    """The directory for the traces, if they are wanted."""
    stop: tuple[float, Callable[[str], BaseException]] | None = None
    """When to stop, and the function that turns the message about that into an exception."""
    held: str = ""
    """That message, once the test has been stopped."""
    runs: dict[object, Run | None] = dataclasses.field(default_factory=dict)
    """The results by cluster, in the order of the starts; None until a cluster has one."""
