# SPDX-License-Identifier: GPL-2.0-or-later
"""Which fault admits which failure. Each rests on docs/reference/limits.md or the internals."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable, Sequence

from soak.history import NODES, Fault, Operation

SKEW_S = 1.0
"""The most by which two nodes' clocks differ."""

DEATHS = frozenset({"crash", "stop", "partition", "boot"})
"""The faults during which a node is absent. "boot" is the run's start, before all workers run."""
CARRIED = DEATHS | {"porter"}
"""Calls on another node's descriptors and objects fail when an I/O proxy is killed."""
MOVED = CARRIED | {"ssid"}
"""A process that moves home is lost if that node's ssid is killed in the last phase."""
SERVED = DEATHS | {"cut move"}

ADMITS: dict[str, Collection[str]] = {
    "append": (),
    "flock": (),
    "lockf": (),
    "sqlite": (),
    "mapping": (),
    "segment": CARRIED,
    "pipeline": CARRIED,
    "job": CARRIED,
    "group": CARRIED,
    "fifo": CARRIED,
    "unix": CARRIED,
    "msg": CARRIED,
    "mq": CARRIED,
    "fifo-in": CARRIED,
    "unix-in": CARRIED,
    "msg-in": CARRIED,
    "mq-in": CARRIED,
    "tree": MOVED,
    "runtime": MOVED,
    "level": MOVED,
    "checkpoint": MOVED,
    "move": MOVED,
    "address": SERVED,
    "published": SERVED,
    "ps": DEATHS | {"ssid"},
    "stop": MOVED - {"stop"},
    "worker": (),
}
"""The faults under which an operation of each workload may fail."""


def is_hit(
    faults: Iterable[Fault],
    kinds: Collection[str],
    began: float,
    ended: float,
    nodes: Collection[int] = NODES,
) -> bool:
    """Return whether a fault of one of `kinds` was active on one of `nodes` between two times."""
    return any(
        fault.kind in kinds
        and fault.node in nodes
        and fault.began - SKEW_S < ended
        and began < fault.ended + SKEW_S
        for fault in faults
    )


def is_admitted(failed: Operation, faults: Sequence[Fault]) -> bool:
    """Return whether a fault admits the failure of an operation."""
    # A node that stops ends its workers' commands, whatever the workload.
    own = [node for node in NODES if failed.worker.startswith(f"{node}.")]
    times = failed.began, failed.ended
    return is_hit(faults, ADMITS[failed.workload], *times, failed.nodes) or is_hit(
        faults, {"stop"}, *times, own
    )


def add_cut_moves(faults: Sequence[Fault], operations: Iterable[Operation]) -> list[Fault]:
    """Return `faults`, and a "cut move" for each ssid that was killed while the server moved."""
    moves = [one for one in operations if one.workload == "move"]
    return [*faults] + [
        dataclasses.replace(fault, kind="cut move")
        for fault in faults
        if fault.kind == "ssid"
        and any(
            move.began - SKEW_S < fault.ended and fault.began < move.ended + SKEW_S
            for move in moves
        )
    ]
