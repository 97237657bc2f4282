# SPDX-License-Identifier: GPL-2.0-or-later
"""Writes one segment of the undo log, with what is needed to undo each of the job's changes.

A change may fail after it has been recorded, so rollback.py checks the file before undoing it. The
methods raise OSError or Unrecordable.
"""

from __future__ import annotations

import dataclasses
import errno
import functools
import itertools
import os
import re
import stat
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Protocol

from ssi.common.errors import SsiError
from ssi.common.wire import Record
from ssi.longjob import files
from ssi.longjob.directory import sync_path
from ssi.longjob.files import CHUNK, look, parent_of
from ssi.longjob.journal import (
    VOLATILE,
    Attributes,
    Copied,
    Created,
    Directory,
    Entry,
    Overwritten,
    Parent,
    Removed,
    Renamed,
    Segment,
    Written,
)
from ssi.longjob.watch import APPEND, END, Change, Kind

NOTHING, EVERYTHING = range(0), range(END)
"""The ranges of a file whose writes need no further record."""

_SHARED_MEMORY = "/dev/shm/"
_NO_FILES = "/dev/", "/devfs/", "/proc/", "/sys/", "/run/ssi/"
_CAP_FOWNER = 1 << 3
_RENAME_NOREPLACE, _RENAME_EXCHANGE = 1, 2
_NO_LINK = {errno.EXDEV, errno.EPERM, errno.EMLINK}

Identity = tuple[int, int]


class Unrecordable(SsiError):
    """The job makes a change that a rollback could not undo."""


class OpenFile(Record):
    """A file that the paused job can write, as `checkpoint --pause` lists it."""

    path: str
    appends: bool = False
    is_mapped: bool = False


class Observer(Protocol):
    """Notices other processes' changes to the recorded paths."""

    def is_runners_file(self, path: str) -> bool:
        """Return whether a file belongs to the job runner, although a descendant changes it."""

    def watch_changes(self, path: str) -> bool:
        """Return False if changes in the directory, or to the file, would go unnoticed."""

    def watch_path(self, path: str, *, appends: bool) -> None: ...


@dataclasses.dataclass(slots=True)
class _Content:
    """Which parts of a file's former content the segment has saved."""

    size: int
    only_appends: bool
    chunks: set[int] = dataclasses.field(default_factory=set)


def _identify(status: os.stat_result) -> Identity:
    return status.st_dev, status.st_ino


def _has_entries(path: str) -> bool:
    with os.scandir(path) as entries:
        return any(entries)


def _clean_pages(path: str) -> None:
    """Sync a file: the kernel reports a write through a mapping only if the page was clean."""
    with files.opened(path, os.O_RDONLY) as fd:
        os.fdatasync(fd)


@functools.cache
def _overrides_owners() -> bool:
    found = re.search(r"CapEff:\s*(\w+)", Path("/proc/self/status").read_text())
    return bool(found and int(found[1], 16) & _CAP_FOWNER)


def _may_change(path: str, status: os.stat_result | None) -> bool:
    """Return whether the job has the permission to add or remove a name."""
    parent = parent_of(path)
    if not os.access(parent, os.W_OK | os.X_OK, effective_ids=True):
        return False
    above = os.lstat(parent)
    if not status or not above.st_mode & stat.S_ISVTX:
        return True
    return os.geteuid() in {above.st_uid, status.st_uid} or _overrides_owners()


class Recorder:
    """Turns the kernel's reports of the job's changes into the records of one segment."""

    def __init__(self, segment: Segment, volatile: set[str], observer: Observer) -> None:
        self.segment = segment
        self.uses_other_disks = False
        self._volatile = volatile
        """The names that the job has made in volatile directories, in any segment."""
        self._observer = observer
        self._parents: dict[str, bool] = {}
        """The directories that have a record, and whether each is watched."""
        self._device = segment.path.stat().st_dev
        self._numbers = itertools.count()
        self._new: set[str] = set()
        """A rollback removes whatever has these names."""
        self._old: set[Identity] = set()
        """These files need records even under a new name."""
        self._contents: dict[Identity, _Content] = {}
        self._aliases: dict[int, str | None] = {}
        """By inode, a path for an open file that has lost its name; None if it needs no record."""
        self._unsynced: set[str] = set()

    def begin(self, opened: Iterable[OpenFile]) -> None:
        """Record the files that a paused job can change without a system call, or others can."""
        opened = [one for one in opened if not self._is_ignored(one.path)]
        self._volatile -= {
            path for path in self._volatile if not (path.startswith(VOLATILE) and look(path))
        }
        whole = {one.path for one in opened if one.is_mapped} | self._volatile
        # A rollback goes backwards, and makes the directories first.
        for path in sorted(whole, reverse=True):
            status = os.lstat(path)
            if stat.S_ISDIR(status.st_mode):
                self._add(Directory(path, *Attributes.list_fields(status)))
            elif stat.S_ISREG(status.st_mode):
                self._watch(path)
                self._watch_links(path, status)
                _clean_pages(path)
                self._add(Copied(path, *Attributes.list_fields(status), self._copy(path)))
                self._contents[_identify(status)] = _Content(0, only_appends=False)
                self._aliases[status.st_ino] = path
        for one in opened:
            status = os.lstat(one.path)
            self._aliases[status.st_ino] = one.path
            if stat.S_ISREG(status.st_mode):  # make's jobserver is a FIFO
                self._note_write(one.path, status, appends=one.appends)
        sync_path(self.segment.records)

    def record(self, change: Change) -> range:
        """Return the range of the file in which later writes need no record."""
        if change.kind is Kind.HIDDEN:
            raise Unrecordable("a program with other privileges, such as sudo, has changed a file")
        if all(map(self._is_ignored, change.paths)):
            return EVERYTHING if change.kind is Kind.WRITE else NOTHING
        if change.kind in {Kind.WRITE, Kind.TRUNCATE, Kind.ATTRIBUTES}:
            return self._record_inode(change)
        self._record_name(change)
        return NOTHING

    def release(self, inodes: Collection[int]) -> None:
        """Replace the links to these removed files by copies: the job has them open."""
        for inode in self._aliases.keys() & inodes:
            kept = self._aliases[inode]
            if kept and parent_of(kept) == os.fspath(self.segment.path):
                Path(self._copy(kept)).replace(kept)
                self._aliases[inode] = None

    @property
    def has_links(self) -> bool:
        own = os.fspath(self.segment.path)
        return any(path and parent_of(path) == own for path in self._aliases.values())

    # -- records -----------------------------------------------------------------------------------

    def _is_ignored(self, path: str) -> bool:
        is_special = path.startswith(_NO_FILES) and not path.startswith(_SHARED_MEMORY)
        return is_special or self._observer.is_runners_file(path)

    def _is_new(self, path: str, status: os.stat_result) -> bool:
        is_file = not stat.S_ISDIR(status.st_mode)
        return is_file and path in self._new and _identify(status) not in self._old

    def _add(self, entry: Entry) -> None:
        """Append a record.

        GFS2 commits a node's changes of names and sizes in order, so most records need no sync. On
        another file system, only the last recorded change may be missing after a crash.
        """
        paths = [entry.path, entry.target] if isinstance(entry, Renamed) else [entry.path]
        parents = set(map(parent_of, paths))
        is_on_root = os.lstat(parent_of(entry.path)).st_dev == self._device
        is_ordered = is_on_root or entry.path.startswith(_SHARED_MEMORY)
        if not is_ordered:
            for parent in filter(look, self._unsynced):
                sync_path(Path(parent))
            self._unsynced, self.uses_other_disks = parents, True
        for path in paths:
            if parent_of(path) != os.fspath(self.segment.path):
                self._watch(path, appends=isinstance(entry, Created | Written) and entry.appends)
        self.segment.add(entry, sync=not is_ordered)

    def _watch(self, path: str, *, appends: bool = False) -> None:
        parent = parent_of(path)
        if parent not in self._parents:
            self.segment.add(Parent(parent, os.lstat(parent).st_ino), sync=False)
            self._parents[parent] = self._observer.watch_changes(parent)
        if self._parents[parent]:
            self._observer.watch_path(path, appends=appends)
        else:
            self.segment.foreign.add([path])

    def _watch_links(self, path: str, status: os.stat_result) -> None:
        """The watch of a directory misses a write through a file's name in another directory."""
        if status.st_nlink > 1 and not self._observer.watch_changes(path):
            self.segment.foreign.add([path])

    def _copy(self, path: str) -> str:
        """Copy a regular file into the segment, with its mode and times; return the copy's path."""
        kept = self.segment.path / str(next(self._numbers))
        with (
            files.opened(path, os.O_RDONLY) as source,
            files.opened(kept, os.O_RDWR | os.O_CREAT | os.O_EXCL) as copy,
        ):
            status = os.fstat(source)
            files.copy_content(source, copy)
            if not os.geteuid():
                os.fchown(copy, status.st_uid, status.st_gid)
            elif status.st_gid in os.getgroups():
                os.fchown(copy, -1, status.st_gid)
            os.fchmod(copy, stat.S_IMODE(status.st_mode))
            os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
            os.fsync(copy)
        return os.fspath(kept)

    # -- names -------------------------------------------------------------------------------------

    def _record_name(self, change: Change) -> None:
        for path, inode in zip(change.paths, change.inodes, strict=False):
            if os.lstat(parent_of(path)).st_ino != inode:
                raise Unrecordable(
                    f"the job has changed {path}, but that path now refers to a different file"
                )
        path, status = change.paths[0], look(change.paths[0])
        if bool(status) == (change.kind is Kind.CREATE) or not _may_change(path, status):
            return  # the call will fail, or only open the file
        if not status:
            self._create(path, appends=bool(change.flags & os.O_APPEND))
        elif change.kind is Kind.RENAME:
            self._rename(path, status, change.paths[1], change.flags)
        elif stat.S_ISDIR(status.st_mode) == (change.kind is Kind.RMDIR):
            self._remove(path, status)

    def _create(self, path: str, *, appends: bool = False) -> None:
        if path not in self._new:
            self._add(Created(path, appends))
            self._new.add(path)
        if path.startswith(VOLATILE):
            self._volatile.add(path)

    def _remove(self, path: str, status: os.stat_result) -> None:
        if stat.S_ISDIR(status.st_mode):
            self._add(Directory(path, *Attributes.list_fields(status)))
            self._new.discard(path)
            self._parents.pop(path, None)
        elif not self._is_new(path, status):
            self._add(Removed(path, self._keep(path, status)))
            self._old.add(_identify(status))
            self._new.add(path)

    def _keep(self, path: str, status: os.stat_result) -> str:
        """Return the path of a link to a file, or else of a copy."""
        kept = self.segment.path / str(next(self._numbers))
        try:
            with files.in_parent(path) as (parent, name):
                os.link(name, kept, src_dir_fd=parent, follow_symlinks=False)
        except OSError as error:
            if error.errno not in _NO_LINK:
                raise
            if stat.S_ISREG(status.st_mode):
                return self._copy(path)
            if not stat.S_ISLNK(status.st_mode):
                raise Unrecordable(f"the job has removed the special file {path}") from error
            kept.symlink_to(os.readlink(path))
        else:
            if stat.S_ISREG(status.st_mode):
                self._aliases[status.st_ino] = os.fspath(kept)
        return os.fspath(kept)

    def _rename(self, path: str, status: os.stat_result, target: str, flags: int) -> None:
        replaced, is_directory = look(target), stat.S_ISDIR(status.st_mode)
        if not _may_change(target, replaced):
            return
        if replaced and flags & _RENAME_EXCHANGE:
            if self._is_new(path, status) and self._is_new(target, replaced):
                return
            raise Unrecordable(f"the job has exchanged {path} and {target}")
        if replaced:
            is_other_type = stat.S_ISDIR(replaced.st_mode) != is_directory
            if flags & _RENAME_NOREPLACE or is_other_type or os.path.samestat(status, replaced):
                return
            self._remove(target, replaced)
        if self._is_new(path, status):
            self._create(target)
            return
        is_occupied = is_directory and bool(replaced) and _has_entries(target)
        will_fail = is_occupied or target.startswith(f"{path}/")
        self._add(Renamed(path, target, is_directory and not will_fail))
        self._old.add(_identify(status))
        self._new -= {path, target}
        if is_directory:
            self._new.clear()
            self._parents.clear()
        moved = [one for one in self._volatile if f"{one}/".startswith(f"{path}/")]
        self._volatile.update(target + one.removeprefix(path) for one in moved)

    # -- contents and attributes -------------------------------------------------------------------

    def _find(self, path: str, inode: int) -> tuple[str, os.stat_result] | None:
        """Return a present name of an open file; None if the file needs no record."""
        for name in path, self._aliases.get(inode, path):
            if name is None:
                return None
            if (status := look(name)) and status.st_ino == inode:
                return name, status
        raise Unrecordable(f"the job has changed a file that no longer has the name {path}")

    def _record_inode(self, change: Change) -> range:
        found = self._find(change.paths[0], change.inodes[0])
        if found is None or (self._is_new(*found) and found[1].st_nlink == 1):
            return NOTHING if change.kind is Kind.ATTRIBUTES else EVERYTHING
        path, status = found
        if change.kind is Kind.ATTRIBUTES:
            self._old.add(_identify(status))
            self._add(Attributes(path, *Attributes.list_fields(status)))
            return NOTHING
        if change.kind is Kind.TRUNCATE and not os.access(path, os.W_OK, effective_ids=True):
            return NOTHING
        content = self._note_write(path, status, appends=change.start == APPEND)
        if content.only_appends:
            return range(APPEND, END)
        first = change.start // CHUNK
        last = min(change.end, content.size) + CHUNK - 1
        if change.start < content.size:
            self._save_chunks(path, content, range(first, last // CHUNK))
        return _find_covered(content, change.start)

    def _note_write(self, path: str, status: os.stat_result, *, appends: bool) -> _Content:
        identity = _identify(status)
        content = self._contents.get(identity)
        if content is None or (content.only_appends and not appends):
            self._add(Written(path, status.st_ino, status.st_size, status.st_mtime_ns, appends))
            self._watch_links(path, status)
            content = self._contents[identity] = _Content(status.st_size, appends)
        self._old.add(identity)
        return content

    def _save_chunks(self, path: str, content: _Content, wanted: range) -> None:
        missing = [number for number in wanted if number not in content.chunks]
        if not missing:
            return
        if not content.chunks:
            _clean_pages(path)
        with files.opened(path, os.O_RDONLY) as fd:
            for number in missing:
                offset = number * CHUNK
                data = os.pread(fd, min(CHUNK, content.size - offset), offset)
                position = self.segment.add_data(data) if data.count(0) < len(data) else -1
                self._add(Overwritten(path, offset, len(data), position))
                content.chunks.add(number)
        sync_path(self.segment.records)


def _find_covered(content: _Content, offset: int) -> range:
    """Return the range around `offset` that is saved, or lies beyond the file's former end."""
    count = (content.size + CHUNK - 1) // CHUNK
    first = last = offset // CHUNK if offset < content.size else count
    while first - 1 in content.chunks:
        first -= 1
    while last in content.chunks:
        last += 1
    return range(min(first * CHUNK, content.size), END if last >= count else last * CHUNK)
