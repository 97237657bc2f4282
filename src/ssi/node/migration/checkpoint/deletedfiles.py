# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves a process tree's deleted files, such as a pool's semaphores. A restart gets copies."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import stat
from collections.abc import Iterable
from pathlib import Path

from ssi.common.errors import ProtocolError
from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Uid, read_caller
from ssi.node.base.capabilities import Capability
from ssi.node.migration.criu.images import edit
from ssi.node.migration.criu.rewrite import NAME, REGULAR
from ssi.node.migration.files import unlinked
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.userland.root import SYSROOT
from ssi.node.userland.rootfiles import identify

LARGEST = 64 << 20
"""The size limit for such a file, because the images are kept in memory."""


class DeletedFile(Record):
    """A deleted file whose content is saved among the images."""

    handle: str
    mode: Natural
    uid: Uid
    gid: Uid

    def __post_init__(self) -> None:
        if not self.handle.isalnum():
            raise ProtocolError(f"a file handle {self.handle!r:.60}")

    @property
    def image(self) -> str:
        return f"nameless-{self.handle}.img"


def _is_nameless(status: os.stat_result) -> bool:
    is_deleted = stat.S_ISREG(status.st_mode) and not status.st_nlink
    return is_deleted and status.st_dev == SYSROOT.stat().st_dev


def can_save(pid: int, scope: Scope, status: os.stat_result) -> bool:
    """Return whether a checkpoint can contain a deleted file, and the process may read it."""
    if not scope.has_deleted_files:
        return False
    process = read_caller(pid)
    is_own = process.uids[1] == status.st_uid or process.has(Capability.DAC_OVERRIDE)
    return _is_nameless(status) and is_own and status.st_size <= LARGEST


def _find_handle(link: str) -> str:
    return identify(link).partition(":")[2]


def save(processes: ProcessSet, directory: Path) -> list[DeletedFile]:
    """Copy the deleted files of frozen processes to their images; raises OSError."""
    if not processes.scope.has_deleted_files:
        return []
    found = {}
    for link in unlinked.list_links(processes.pids, directory).values():
        if (
            _is_nameless(status := Path(link).stat())
            and (handle := _find_handle(link)) not in found
        ):
            found[handle] = DeletedFile(
                handle, status.st_mode & 0o777, status.st_uid, status.st_gid
            )
            shutil.copyfile(link, directory / found[handle].image)
    return list(found.values())


def make(files: Iterable[DeletedFile], directory: Path, opened: contextlib.ExitStack) -> None:
    """Create the copies, which exist until `opened` closes, and refer to them in the images."""
    names = {}
    for one in files:
        # GFS2 has no O_TMPFILE.
        path = SYSROOT / f"cluster/.restart.{secrets.token_hex(8)}"
        path.touch(mode=0o600, exist_ok=False)
        copy = opened.enter_context(path.open("wb"))
        path.unlink()
        fd = copy.fileno()
        os.fchown(fd, one.uid, one.gid)
        os.fchmod(fd, one.mode)
        with (directory / one.image).open("rb") as saved:
            shutil.copyfileobj(saved, copy)
        copy.flush()
        handles = one.handle, _find_handle(f"/proc/self/fd/{fd}")
        old, fresh = (f"{unlinked.BY_HANDLE}{handle}".encode() for handle in handles)
        names[old] = fresh
    for entry in edit(directory, "files.img") if names else ():
        for file in entry.inner(REGULAR):
            file.set(NAME, names.get(file.text(NAME), file.text(NAME)))
