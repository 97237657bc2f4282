# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds out which objects a process or process tree shares with other processes.

The *members* of a process set migrate or are saved together. All other processes are *outsiders*.
"""

from __future__ import annotations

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


class ProcessSet:
    """One inspection of a process or process tree. Each fact is read on first use, and cached."""

    def __init__(self, first: int, *, is_tree: bool = False) -> None:
        self.first = first
        self.is_tree = is_tree
        self._maps: dict[int, bytes] = {}
        self.on_root: set[tuple[str, str]] = set()
        """The mapped files known to be on the root file system, by device and path."""

    def look_again(self) -> ProcessSet:
        return ProcessSet(self.first, is_tree=self.is_tree)

    @functools.cached_property
    def pids(self) -> Sequence[int]:
        """The living processes, each after its parent."""
        below = list_tree(self.first)[1:] if self.is_tree else []
        return [self.first, *(pid for pid in below if state_of(pid) not in "ZX")]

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
        return (pid for pid in list_others(self.first) if pid not in self.pids)

    def _list_late(self) -> Collection[int]:
        """Return the current process tree, as a child forked meanwhile is not an outsider."""
        return list_tree(self.first) if self.is_tree else ()

    @functools.cached_property
    def outsiders(self) -> Collection[int]:
        """The other cluster-wide PIDs on this node."""
        return sorted(set(self._list_outsiders()).difference(self._list_late()))

    @functools.cached_property
    def outside(self) -> dict[str, Holders]:
        """The descriptors of the outsiders, and of ssid, which has ends of its commands' pipes."""
        listings = {pid: list_open(pid) for pid in self._list_outsiders()}
        if self.first != os.getpid() and not origin_of(os.getpid()):
            listings[os.getpid()] = list_open(os.getpid())
        for pid in self._list_late():
            listings.pop(pid, None)
        return _index(listings)

    def find_sharers(self, pid: int, fds: Collection[int]) -> dict[int, Holders]:
        """Return the outsiders that have the files of a member's `fds` open; raises OSError."""
        return {fd: self.outside.get(os.readlink(f"/proc/{pid}/fd/{fd}"), []) for fd in fds}
