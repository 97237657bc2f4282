# SPDX-License-Identifier: GPL-2.0-or-later
"""The records of a run. All times are the host's, which the nodes' clocks follow."""

from __future__ import annotations

import dataclasses
import json
import math
import os
import time

NODES = tuple(range(1, int(os.environ.get("SOAK_NODES", "3")) + 1))
WORKING = NODES[:: max(1, len(NODES) // 4)]
"""The nodes with workers, whose commands and moves go to all nodes. More would swamp two CPUs."""

BEGUN = "begun"
"""The operation is under way; the text names its present step."""
OK = "ok"
REFUSED = "refused"
"""The cluster has declined or timed out in a way that limits.md describes."""
ODD = "unexpected: "
"""Begins the text of a refusal that only a fault explains."""
FAILED = "failed"
"""An error, which a fault may admit."""
WRONG = "wrong"
"""A success with a wrong result, which no fault admits."""


_AHEAD_S = time.time() - time.monotonic()


def steady_time() -> float:
    """Return the host's time as the nodes count it: without a suspend, or a step of the clock."""
    return _AHEAD_S + time.monotonic()


def clock(moment: float) -> str:
    """Return a time of day that can be found in the cluster's logs."""
    return f"{time.strftime('%H:%M:%S', time.localtime(moment))}.{int(moment % 1 * 10)}"


@dataclasses.dataclass(frozen=True)
class Operation:
    """One operation of a workload."""

    workload: str
    worker: str
    """NODE.N for the Nth start of workers in the run, or "host"."""
    began: float
    ended: float
    outcome: str = OK
    text: str = ""
    nodes: tuple[int, ...] = NODES
    """The nodes that the operation depends on."""
    values: tuple[str, ...] = ()
    """The words or numbers that were stored, sent or received."""
    target: int = 0
    """The node whose receiver the words are for."""

    def encode(self) -> bytes:
        return json.dumps(vars(self)).encode() + b"\n"

    @classmethod
    def decode(cls, line: bytes) -> Operation:
        fields = json.loads(line).items()
        return cls(**{name: tuple(v) if isinstance(v, list) else v for name, v in fields})  # type: ignore[arg-type]

    def __str__(self) -> str:
        return (
            f"{clock(self.began)} to {clock(self.ended)} {self.workload} of {self.worker} "
            f"on {list(self.nodes)} {self.outcome}: {' '.join([*self.values, self.text]).strip()}"
        )


@dataclasses.dataclass(frozen=True)
class Fault:
    """A fault is active from just before its cause until the cluster has recovered."""

    kind: str
    node: int
    began: float
    ended: float = math.inf

    def __str__(self) -> str:
        end = "the end" if self.ended == math.inf else clock(self.ended)
        return f"{clock(self.began)} to {end} {self.kind} of node{self.node}"


@dataclasses.dataclass(frozen=True)
class Sample:
    """The size of a daemon at one moment."""

    daemon: str
    node: int
    moment: float
    pid: int
    kilobytes: int
    descriptors: int
    blocks: int = 0
    """The blocks that Python has in use after a garbage collection; 0 for the I/O proxy."""


@dataclasses.dataclass(frozen=True)
class Beat:
    """A line that a service writes twice a second; `run` names one start of the service."""

    run: str
    moment: float
