# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes that migrate or are saved together, and what they share with other processes.

A single process is a set with one member. All processes outside a set are its *outsiders*.
"""

from __future__ import annotations

import enum
import functools
import os
from collections.abc import Collection, Iterator, Sequence

from ssi.node.base.pids import origin_of
from ssi.node.base.processes import state_of
from ssi.node.base.smallfiles import read_bytes
from ssi.node.process.files.descriptors import list_open, list_others
from ssi.node.process.local.jobcontrol import list_tree

Holders = list[tuple[int, int]]
"""Pairs of a PID and a descriptor."""


def _index(listings: dict[int, list[tuple[int, str]]]) -> dict[str, Holders]:
    found: dict[str, Holders] = {}
    for pid, opened in listings.items():
        for fd, name in opened:
            found.setdefault(name, []).append((pid, fd))
    return found


class Scope(enum.StrEnum):
    """What migrates or is saved with a process.

    The properties list how a single process differs from a tree, even from a tree of one process.
    Other code tests these properties, and not the scope itself.
    """

    PROCESS = "process"
    TREE = "tree"

    @property
    def has_descendants(self) -> bool:
        """Whether the descendants are members, which CRIU forks. Otherwise they stay behind."""
        return self is Scope.TREE

    @property
    def has_shared_objects(self) -> bool:
        """Whether ssid recreates terminals, FIFOs and Unix servers (tree/sharedobjects.py)."""
        return self is Scope.TREE

    @property
    def has_deleted_files(self) -> bool:
        """Whether a checkpoint contains the deleted files in use, which needs format 2."""
        return self is Scope.TREE

    @property
    def allows_post_copy(self) -> bool:
        """Whether the memory may bypass CRIU. A tree would need a pager for each process."""
        return self is Scope.PROCESS


class ProcessSet:
    """One inspection of a set of processes. Each fact is read on first use, and cached."""

    def __init__(self, first: int, scope: Scope = Scope.PROCESS) -> None:
        self.first = first
        self.scope = scope
        self._maps: dict[int, bytes] = {}
        self.on_root: set[tuple[str, str]] = set()
        """The mapped files known to be on the root file system, by device and path."""

    def look_again(self) -> ProcessSet:
        return ProcessSet(self.first, self.scope)

    def list_descendants(self) -> Sequence[int]:
        """Return the descendants that belong to the set at this moment, including zombies."""
        return list_tree(self.first)[1:] if self.scope.has_descendants else ()

    @functools.cached_property
    def pids(self) -> Sequence[int]:
        """The living processes, each after its parent."""
        living = (pid for pid in self.list_descendants() if state_of(pid) not in "ZX")
        return [self.first, *living]

    @functools.cached_property
    def opened(self) -> dict[int, list[tuple[int, str]]]:
        """The descriptors of each member, with their names in /proc."""
        return {pid: list_open(pid) for pid in self.pids}

    def read_maps(self, pid: int) -> bytes:
        """Return a member's /proc/PID/maps; raises OSError."""
        if pid not in self._maps:
            self._maps[pid] = read_bytes(f"/proc/{pid}/maps")
        return self._maps[pid]

    @functools.cached_property
    def holders(self) -> dict[str, Holders]:
        """The members' descriptors, by their names in /proc."""
        return _index(self.opened)

    @functools.cached_property
    def sockets(self) -> dict[int, tuple[int, int]]:
        """The first PID and descriptor that has each socket open, by the socket's inode."""
        names = (name for name in self.holders if name.startswith("socket:["))
        return {int(name[8:-1]): self.holders[name][0] for name in names}

    def _list_outsiders(self) -> Iterator[int]:
        """Yield the outsiders, and possibly members that have been forked meanwhile."""
        return (pid for pid in list_others(self.first) if pid not in self.pids)

    @functools.cached_property
    def outsiders(self) -> Collection[int]:
        """The other cluster-wide PIDs on this node."""
        return sorted(set(self._list_outsiders()).difference(self.list_descendants()))

    @functools.cached_property
    def outside(self) -> dict[str, Holders]:
        """The descriptors of the outsiders, and of ssid, which has ends of its commands' pipes."""
        listings = {pid: list_open(pid) for pid in self._list_outsiders()}
        if self.first != os.getpid() and not origin_of(os.getpid()):
            listings[os.getpid()] = list_open(os.getpid())
        for pid in self.list_descendants():
            listings.pop(pid, None)
        return _index(listings)

    def find_sharers(self, pid: int, fds: Collection[int]) -> dict[int, Holders]:
        """Return the outsiders that have the files of a member's `fds` open; raises OSError."""
        return {fd: self.outside.get(os.readlink(f"/proc/{pid}/fd/{fd}"), []) for fd in fds}
