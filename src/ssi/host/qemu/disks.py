# SPDX-License-Identifier: GPL-2.0-or-later
"""Opens a virtual machine's disks, and prepares the disk server (native/diskserver) for them."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

from ssi.host.nodes.specs import Disk, NodeSpec
from ssi.host.qemu.cmdline import Drive

SERVER = "diskserver"
NO_FILE = -1


class Files:
    """The descriptors that QEMU and its disk servers inherit."""

    def __init__(self, theirs: contextlib.ExitStack) -> None:
        """`theirs` closes our copies of the descriptors."""
        self._theirs = theirs
        self.inherited: list[int] = []
        self._served: list[str] = []

    def _keep(self, fd: int) -> int:
        self._theirs.callback(os.close, fd)
        self.inherited.append(fd)
        return fd

    def open(self, path: Path, *, is_read_only: bool = True) -> int:
        """Return a descriptor for a file; raises OSError."""
        return self._keep(os.open(path, os.O_RDONLY if is_read_only else os.O_RDWR))

    def open_drive(self, role: str, disk: Disk, *, syncs: bool = True, dry: bool = False) -> Drive:
        """Return a drive whose file QEMU reads and writes itself."""
        fd = self.open(disk.path, is_read_only=disk.is_read_only)
        return Drive(role, fd, is_read_only=disk.is_read_only, syncs=syncs, is_dry=dry)

    def _serve(self, role: str, kind: str, file: int, other: int | None, *, syncs: bool) -> Drive:
        client, server = (self._keep(end.detach()) for end in socket.socketpair())
        # QEMU must keep the original, which may be the cluster's lock.
        second = NO_FILE if other is None else self._keep(os.dup(other))
        self._served.append(f"{kind},{server},{file},{second},{syncs:d}")
        return Drive(role, client, is_served=True)

    def _open_for_node(self, role: str, disk: Disk, *, syncs: bool) -> Drive:
        if disk.is_read_only:
            return self.open_drive(role, disk)
        file = self.open(disk.path, is_read_only=False)
        if disk.base is not None:
            return self._serve(role, "changes", file, disk.base, syncs=syncs)
        kind = "plain" if disk.undo_log is None else "cached"
        return self._serve(role, kind, file, disk.undo_log, syncs=syncs)

    def open_drives(self, spec: NodeSpec) -> list[Drive]:
        """Return the drives of a node."""
        drives = []
        if spec.root:
            drives.append(self._open_for_node("root", spec.root, syncs=spec.is_durable))
        drives.append(self.open_drive("swap", Disk(spec.swap), syncs=False))
        if spec.data:
            drives.append(self._open_for_node("data", spec.data, syncs=spec.is_durable))
        if spec.volumes and spec.lock_file is not None:
            file = self._keep(os.dup(spec.lock_file))
            drives.append(self._serve("locks", "locks", file, None, syncs=False))
        return drives

    def wrap(
        self, argv: Sequence[str], held: int, find_program: Callable[[str], Path]
    ) -> list[str]:
        """Return a command that starts the disk servers, if any, and then becomes `argv`."""
        if not self._served:  # a node on a remote host has only swap space
            return [*argv]
        return [os.fspath(find_program(SERVER)), str(held), *self._served, "--", *argv]
