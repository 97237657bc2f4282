# SPDX-License-Identifier: GPL-2.0-or-later
"""Marks the processes that belong to a service, an entry of inittab.ssi or a keepalive slot.

The mark is the resource limit RLIMIT_RTTIME, at a value that limits nothing. A process keeps its
limits through fork, exec, `onnode` and migration, whereas many daemons overwrite their environment.
If the mark identifies a service's main process, the hard limit exceeds the soft limit by its PID.
"""

from __future__ import annotations

import dataclasses
import hashlib
import resource

from ssi.common import uapi
from ssi.common.wire import Value

MAX_LINEAGE = (1 << uapi.MARK_NAME_SHIFT) - 1

# The bits of the limit, which counts microseconds: at least 73,000 years.
_MARKED = 1 << uapi.MARK_SHIFT
_FLOATS = 1 << 60
_SERVICE = 1 << 59
_NODE_AT, _NODE_MASK = 52, 0x7F

KEPT_ALIVE = (
    "keepalive runs the process on {} (register the program with `spawndaemon -U` to let it "
    "migrate)"
)
A_SERVICE = (
    "the process is part of a service that runs on several nodes or is tied to its node (if it "
    "runs on only one node, assign it to another in /etc/inittab.ssi)"
)


def number_lineage(*parts: object) -> int:
    """Return the number of the service that `parts` identify; it is the same on all nodes."""
    return int.from_bytes(hashlib.sha256(repr(parts).encode()).digest()[:8], "big") & MAX_LINEAGE


class Mark(Value):
    """The decoded mark: which service a process belongs to, and how the cluster treats it."""

    lineage: int
    node: int
    """The node that has started the process or its ancestor."""
    floats: bool = False
    """Whether the service's processes may migrate."""
    service: bool = False
    sessions: bool = False
    """Whether only `main` counts: the other processes are users' sessions and jobs."""
    main: int = 0
    """The PID of the service's main process."""
    own_run: bool = False
    """Whether the service's files in /run are created in /run/node (run-per-node.patch)."""
    named: int = 0
    """The node whose host name the service sees on all nodes (lineage-name.patch)."""

    @property
    def limit(self) -> int:
        """The value of RLIMIT_RTTIME."""
        return (
            _MARKED
            | (_FLOATS if self.floats else 0)
            | (_SERVICE if self.service else 0)
            | (uapi.MARK_OWN_RUN if self.own_run else 0)
            | (uapi.MARK_SESSIONS if self.sessions else 0)
            | self.node << _NODE_AT
            | self.named << uapi.MARK_NAME_SHIFT
            | self.lineage
        )

    @classmethod
    def from_limit(cls, limit: int) -> Mark | None:
        """Return the mark in a value of RLIMIT_RTTIME, or None if the value is not a mark."""
        if not _MARKED <= limit < 2 * _MARKED:
            return None
        return cls(
            limit & MAX_LINEAGE,
            limit >> _NODE_AT & _NODE_MASK,
            bool(limit & _FLOATS),
            bool(limit & _SERVICE),
            bool(limit & uapi.MARK_SESSIONS),
            own_run=bool(limit & uapi.MARK_OWN_RUN),
            named=limit >> uapi.MARK_NAME_SHIFT & uapi.MARK_NAME_MASK,
        )


def make_limits(pid: int, mark: Mark) -> list[tuple[int, int]]:
    """Return all limits of `pid`, with `mark` among them; raises OSError."""
    limits = [resource.prlimit(pid, number) for number in range(resource.RLIMIT_RTTIME)]
    return [*limits, (mark.limit, mark.limit)]


def mark_process(pid: int, mark: Mark) -> None:
    """Mark a process that runs already; raises OSError."""
    resource.prlimit(pid, resource.RLIMIT_RTTIME, (mark.limit, mark.limit + mark.main))


def read_inherited(pid: int) -> Mark | None:
    """Return a local process's mark, even if `read_mark` would ignore it; raises OSError."""
    soft, hard = resource.prlimit(pid, resource.RLIMIT_RTTIME)
    mark = Mark.from_limit(soft)
    return mark and dataclasses.replace(mark, main=hard - soft)


def drop_name(pid: int) -> None:
    """Let a process see the host name of its present node; raises OSError."""
    if (mark := read_inherited(pid)) and mark.named:
        mark_process(pid, dataclasses.replace(mark, named=0))


def read_mark(pid: int) -> Mark | None:
    """Return a local process's mark; None if it belongs to no service, or has exited."""
    try:
        mark = read_inherited(pid)
    except OSError:
        return None
    return None if mark and mark.sessions and mark.main != pid else mark


def find_obstacle(pid: int, node_name: str = "this node") -> str:
    """Return why a local process's service forbids its migration; "" if it may migrate."""
    mark = read_mark(pid)
    if mark is None or mark.floats:
        return ""
    return A_SERVICE if mark.service else KEPT_ALIVE.format(node_name)
