# SPDX-License-Identifier: GPL-2.0-or-later
"""The ghost or proxy that an arriving process replaces, and what is needed to bring it back."""

from __future__ import annotations

import asyncio
import dataclasses
import os
from collections.abc import Collection, Mapping
from typing import Any

from ssi.common import wire
from ssi.node.migration.criu.watched import Watched
from ssi.node.migration.move.spec import RemoteFile
from ssi.node.objects.relay.saved import pass_descriptors
from ssi.node.process.lifecycle.ghost import Ghost, make_again
from ssi.node.process.lifecycle.parentproxy import ParentProxy
from ssi.node.process.lifecycle.table import Cell
from ssi.node.userland.launcher import Launcher


@dataclasses.dataclass(slots=True, eq=False)
class Predecessor:
    """The local ghost or parent proxy that has the PID of an arriving process.

    A ghost can be brought back by a later ssid too: the arrival's record contains `dump`, and the
    launcher keeps the ghost's descriptors.
    """

    ghost: Cell[Ghost] | None = None
    """A ghost or child proxy in its earlier state, to which a failed restore returns."""
    parent_proxy: Cell[ParentProxy] | None = None
    kept: dict[int, int] = dataclasses.field(default_factory=dict)
    """Duplicates of the ghost's descriptors."""
    was_stopped: bool = False
    user: int = 0
    """The user ID for a replacement of a descendant's ghost."""
    called: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Set when ssid knows the fork that the ghost leaves for other nodes' users, if any."""
    is_settled: bool = False
    """Whether the ghost has returned or died after a failure, so that nothing is left to undo."""

    def dump(self) -> dict[str, object]:
        """Return what `load` needs of a ghost."""
        assert self.ghost
        return {"ghost": self.ghost.now.dump(), "was_stopped": self.was_stopped, "user": self.user}

    @classmethod
    def load(cls, saved: Mapping[str, Any]) -> Predecessor:
        """Return a ghost that an earlier ssid has saved, without its descriptors."""
        ghost = make_again(wire.load(Ghost, saved["ghost"]))
        return cls(Cell(ghost), was_stopped=saved["was_stopped"], user=saved["user"])

    def has(self, file: RemoteFile) -> bool:
        """Return whether `kept` has a duplicate of the descriptor that `file` refers to."""
        return self.ghost is not None and file.is_of(self.ghost.now) and file.fd in self.kept

    def duplicate(self, files: Collection[RemoteFile], used: set[int], process: Watched) -> None:
        """Duplicate the ghost's descriptors that are in `files` or in `used`; raises OSError."""
        assert self.ghost
        wanted = {one.fd for one in files if one.is_of(self.ghost.now)}
        for fd in wanted | used:
            try:
                self.kept[fd] = process.take(fd)
            except OSError:
                if fd in wanted:
                    raise

    def refuse_descriptors(self, files: Collection[RemoteFile]) -> None:
        """Forbid passing descriptors on the sockets that are relayed again after a failure."""
        for file in files:
            if file.relay and self.has(file):
                pass_descriptors(self.kept[file.fd], passes=False)

    @property
    def _prefix(self) -> str:
        assert self.ghost
        return f"ghost:{self.ghost.now.id}:"

    def entrust(self, launcher: Launcher) -> None:
        """Have the launcher keep the descriptors. The arrival's record must exist already."""
        for number, fd in self.kept.items():
            launcher.keep(f"{self._prefix}{number}", fd)

    def reclaim(self, launcher: Launcher) -> None:
        """Take the descriptors that an earlier ssid has entrusted to the launcher."""
        for key in [key for key in launcher.kept if key.startswith(self._prefix)]:
            self.kept[int(key.removeprefix(self._prefix))] = launcher.kept.pop(key)

    def withdraw(self, launcher: Launcher) -> None:
        """Have the launcher close its duplicates of the descriptors."""
        for number in self.kept:
            launcher.drop(f"{self._prefix}{number}")

    def close(self) -> None:
        for fd in self.kept.values():
            os.close(fd)
        self.kept.clear()
