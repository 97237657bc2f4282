# SPDX-License-Identifier: GPL-2.0-or-later
"""Records which files a saved process uses, so that a restart can detect a replaced file.

CRIU, which runs as root, reopens the files by name, and the owner of a directory could have put
another file there meanwhile. ssid therefore compares the files while the restored process is still
frozen. A file's handle (name_to_handle_at) is unique, even when the inode is reused.
"""

from __future__ import annotations

import bisect
import contextlib
import dataclasses
import errno
import os
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message, Natural, Record
from ssi.node.base.smallfiles import read_bytes
from ssi.node.base.surviving import surviving
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.files import kernelfiles
from ssi.node.migration.files.links import DELETED, find_link
from ssi.node.process.files.descriptors import SHARED_MEMORY, flags_of, list_open
from ssi.node.userland.root import SYSROOT
from ssi.node.userland.rootfiles import identify


class NamedFile(Record):
    """A named file that a process uses."""

    path: str
    identity: str
    rights: str
    """Mode, owner and group."""
    size: Natural
    changed_ns: Natural
    writable: bool = False
    """Whether the process has the file open for writing, or a shared mapping that may write."""
    appends: bool = False
    is_write_only: bool = False


def _read_file(pid: int, name: str, flags: int = os.O_RDONLY) -> NamedFile | None:
    """Return the file that a link in /proc/PID refers to; None for a file without a name."""
    link = f"/proc/{pid}/{name}"
    status = Path(link).stat()
    path = os.readlink(link).removeprefix(str(SYSROOT))
    if kernelfiles.parse(path):
        return NamedFile(path, "device of the kernel", "", 0, 0)
    if stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
        return NamedFile(path, f"device {status.st_rdev}", "", 0, 0)
    is_named = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
    if not (is_named or (stat.S_ISFIFO(status.st_mode) and path.startswith("/"))):
        return None
    if not status.st_nlink:
        return None  # deleted, or never had a name
    if path.endswith(DELETED):
        path = find_link(pid, path, status.st_ino)
    size = status.st_size if stat.S_ISREG(status.st_mode) else 0
    changed = status.st_mtime_ns if stat.S_ISREG(status.st_mode) else 0
    writable = flags & os.O_ACCMODE != os.O_RDONLY and not flags & os.O_PATH
    appends = writable and bool(flags & os.O_APPEND)
    modes = writable, appends, flags & os.O_ACCMODE == os.O_WRONLY
    return NamedFile(path, identify(link), _rights_of(status), size, changed, *modes)


def _rights_of(status: os.stat_result) -> str:
    return f"{status.st_mode:o} {status.st_uid} {status.st_gid}"


Mapping_ = tuple[int, int, NamedFile | None]


class UsedFiles(Record):
    """The program, working directory, open files and mapped files of one process."""

    program: NamedFile
    directory: NamedFile
    descriptors: Mapping[int, NamedFile | None]
    mappings: Collection[Mapping_]
    """First address, end and file of each mapping."""

    @classmethod
    def read(cls, pid: int) -> UsedFiles:
        """Return the files of a frozen process; raises OSError, CannotMove."""
        return cls(*_read_basics(pid), dict(_read_descriptors(pid)), list(_read_mappings(pid)))

    def dump(self) -> Message:
        """Return this record as a message that lists each file once."""
        files: dict[NamedFile, int] = {}

        def number(file: NamedFile | None) -> int:
            return -1 if file is None else files.setdefault(file, len(files))

        found: Message = {
            "program": number(self.program),
            "folder": number(self.directory),
            "descriptors": [[fd, number(file)] for fd, file in self.descriptors.items()],
            "mappings": [[begin, end, number(file)] for begin, end, file in self.mappings],
        }
        return {**found, "files": list(files)}

    @classmethod
    def load(cls, message: Message) -> UsedFiles:
        files = wire.get(message, "files", list[NamedFile])

        def file(number: int) -> NamedFile | None:
            if not -1 <= number < len(files):
                raise ProtocolError(f"file {number}")
            return None if number < 0 else files[number]

        program, directory = (file(wire.get(message, key, int)) for key in ("program", "folder"))
        if program is None or directory is None:
            raise ProtocolError("no program, or no directory")
        opened = wire.get(message, "descriptors", list[tuple[int, int]])
        mapped = wire.get(message, "mappings", list[tuple[int, int, int]])
        descriptors = {fd: file(number) for fd, number in opened}
        mappings = [(begin, end, file(number)) for begin, end, number in mapped]
        return cls(program, directory, descriptors, mappings)

    def list_named(self) -> Iterator[NamedFile]:
        """Yield each file that a restart must find by its name."""
        mapped = (file for _, _, file in self.mappings)
        for file in dict.fromkeys(
            (self.program, self.directory, *self.descriptors.values(), *mapped)
        ):
            if file and not file.identity.startswith("device"):
                yield file

    def accept_copies(self, paths: Collection[str]) -> UsedFiles:
        """Return a record that accepts the files which have these paths now; raises OSError."""

        def renew(file: NamedFile) -> NamedFile:
            if file.path in paths and not file.identity.startswith("device"):
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    identity = identify(_locate(file.path), follow=False)
                    return dataclasses.replace(file, identity=identity)
            return file

        return UsedFiles(
            renew(self.program),
            renew(self.directory),
            {fd: file and renew(file) for fd, file in self.descriptors.items()},
            [(begin, end, file and renew(file)) for begin, end, file in self.mappings],
        )

    def check_restored(self, now: UsedFiles, others: Collection[int]) -> None:
        """Raise CannotMove unless the restored process has the files of the saved process.

        `others` are the descriptors that are meant to refer to other files now.
        """
        _check_same(self.program, now.program)
        _check_same(self.directory, now.directory)
        for fd, file in now.descriptors.items():
            if fd not in others:
                _check_same(self.descriptors.get(fd), file)
        saved = sorted(self.mappings, key=lambda one: one[0])
        for begin, _, file in now.mappings:
            index = bisect.bisect_right(saved, begin, key=lambda one: one[0]) - 1
            _check_same(saved[index][2] if index >= 0 and begin < saved[index][1] else None, file)


def _read_basics(pid: int) -> tuple[NamedFile, NamedFile]:
    """Return a process's program and working directory; raises OSError, CannotMove."""
    program, directory = _read_file(pid, "exe"), _read_file(pid, "cwd")
    if program is None or directory is None:
        what = "program" if program is None else "working directory"
        raise CannotMove(f"its {what} has been deleted", number=errno.EBUSY)
    return program, directory


def find_obstacles(pid: int) -> Iterator[str]:
    """Yield why a restart would not find the program or the working directory; raises OSError."""
    try:
        _, directory = _read_basics(pid)
    except CannotMove as error:
        yield str(error)
        return
    is_on_root = Path(f"/proc/{pid}/cwd").stat().st_dev == SYSROOT.stat().st_dev
    # The directory /dev/shm has a device number of its own.
    is_on_root |= f"{directory.path}/" == SHARED_MEMORY
    if not is_on_root and not kernelfiles.parse(directory.path):
        yield f"its working directory is not on the root file system: {directory.path}"


def _check_same(was: NamedFile | None, now: NamedFile | None) -> None:
    if was is None or now is None:
        if either := was or now:
            raise CannotMove(f"{either.path} has been replaced by another file")
    elif (was.identity, was.rights) != (now.identity, now.rights):
        raise CannotMove(f"{was.path} has been replaced by another file")


def _read_descriptors(pid: int) -> Iterator[tuple[int, NamedFile | None]]:
    for fd, _ in list_open(pid):
        yield fd, _read_file(pid, f"fd/{fd}", flags_of(pid, fd))


def _read_mappings(pid: int) -> Iterator[Mapping_]:
    lines = map(bytes.split, read_bytes(f"/proc/{pid}/maps").splitlines())
    shared = {int(words[0].partition(b"-")[0], 16) for words in lines if words[1].endswith(b"s")}
    for name in os.listdir(f"/proc/{pid}/map_files"):
        begin, end = (int(word, 16) for word in name.split("-"))
        link = f"map_files/{name}"
        # The link has the mode with which the file was opened.
        may_write = begin in shared and os.lstat(f"/proc/{pid}/{link}").st_mode & stat.S_IWUSR
        yield begin, end, _read_file(pid, link, os.O_RDWR if may_write else os.O_RDONLY)


def _locate(path: str) -> str:
    """Return ssid's path for a user's file. Only the user environment has /dev/shm mounted."""
    if f"{path}/".startswith(SHARED_MEMORY):
        # The directory of an earlier incarnation of the cluster is removed soon after a start.
        for directory in SYSROOT.glob("cluster/shm.*"):
            if os.path.lexists(there := directory / path[len(SHARED_MEMORY) :]):
                return os.fspath(there)
    return f"{SYSROOT}{path}"


def find_sizes(*used_files: UsedFiles, skipped: Collection[str] = ()) -> dict[str, int]:
    """Return the current size of each file that may have grown; raises CannotMove.

    A file that was open for writing may have grown. All other files must be unchanged.
    """
    sizes: dict[str, int] = {}
    for file in dict.fromkeys(file for its in used_files for file in its.list_named()):
        if file.path in skipped:
            continue
        there = _locate(file.path)
        with surviving("look at a saved process's file", errno.ENOENT, errno.ENOTDIR):
            status = Path(there).lstat()
            if identify(there, follow=False) != file.identity:
                raise CannotMove(f"{file.path} has been replaced by another file")
            if _rights_of(status) != file.rights:
                raise CannotMove(
                    f"the owner or mode of {file.path} has changed", number=errno.EPERM
                )
            if file.writable and status.st_size >= file.size:
                sizes[file.path] = status.st_size
            elif stat.S_ISREG(status.st_mode):
                _check_unchanged(file, status)
            continue
        raise CannotMove(f"{file.path} no longer exists")
    return sizes


def check_sockets(sockets: Iterable[tuple[str, str]]) -> None:
    """Raise CannotMove unless each path still refers to the socket file of that identity."""
    for path, identity in sockets:
        with surviving("look at a saved process's socket", errno.ENOENT, errno.ENOTDIR):
            if identify(_locate(path), follow=False) == identity:
                continue
        raise CannotMove(f"its Unix socket {path} has been replaced or removed")


def _check_unchanged(file: NamedFile, status: os.stat_result) -> None:
    if status.st_size < file.size:
        raise CannotMove(f"{file.path} has become shorter since the checkpoint")
    if (status.st_size, status.st_mtime_ns) != (file.size, file.changed_ns):
        raise CannotMove(f"{file.path} has been changed since the checkpoint")
