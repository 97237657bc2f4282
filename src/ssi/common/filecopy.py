# SPDX-License-Identifier: GPL-2.0-or-later
"""Sends and receives files as a stream, for `ssi cp`.

The host imports this module. A node receives its source and runs it with the root file system's
Python, because that file system may be older than this host's ssi. The module therefore imports
only the standard library.

The stream is a tar archive. The receiver writes each file under a temporary name and renames the
complete file, so an interrupted copy leaves the old file or the new file, never a partial file.
"""

from __future__ import annotations

import contextlib
import io
import os
import secrets
import shutil
import signal
import sys
import tarfile
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import IO, NoReturn

BLOCK = 256 * 1024
TIMES = "SSI.times"
"""The header with a member's atime and mtime in nanoseconds, which tar's own fields cannot hold."""

MOST_UNSIZED = 32 << 20
"""Files of /proc and /sys have a wrong size, so the sender first reads a small file to its end."""
HOME = "/root"
"""Where a node's relative paths begin."""

PARTIAL = ".ssi-cp-"
MODE = 0o1777
"""A copy belongs to the copying user, so the set-user-ID and set-group-ID bits are dropped."""


class CopyError(Exception):
    """A copy that cannot begin or continue."""


def name_copy(path: str, start: str) -> str:
    """Return the name under which `path` is sent; both ends can derive it without the file."""
    return Path(os.path.normpath(Path(start, path))).name or "root"


class Copy:
    """One copy operation, which reports each file that fails and copies the rest."""

    def __init__(self, name: str, errors: IO[str] | None = None, date_ns: int = 0) -> None:
        """With `date_ns`, all files are sent with these times, and without their owners."""
        self._name = name
        self._date_ns = date_ns
        self._errors = errors or sys.stderr
        self.failed = False

    def fail(self, text: object) -> None:
        """Report an error, without the control characters that a file's name may have."""
        shown = "".join(one if one.isprintable() else ascii(one)[1:-1] for one in str(text))
        self._errors.write(f"{self._name}: {shown}\n")
        self.failed = True

    def complain(self, path: object, why: object) -> None:
        """Report that `path` was not copied."""
        if isinstance(why, BrokenPipeError):
            raise why  # the other end has gone, and has reported why
        reason = (why.strerror if isinstance(why, OSError) else None) or why
        self.fail(f"{path}: {reason}")

    # -- the sender ----------------------------------------------------------------------------

    def send(
        self, paths: Sequence[str], stream: IO[bytes], *, recursive: bool, start: str = ""
    ) -> None:
        """Write `paths` to `stream` under their base names; `start` is the current directory."""
        with tarfile.open(
            fileobj=stream, mode="w|", format=tarfile.PAX_FORMAT, bufsize=BLOCK
        ) as archive:
            for path in paths:
                try:
                    name = name_copy(path if start else str(Path(path).absolute()), start)
                    # A link given as an argument is followed.
                    target = Path(path).resolve(strict=True)
                    if target.is_dir() and not recursive:
                        self.complain(path, "is a directory; -r copies it with its contents")
                    else:
                        self._send(archive, target, name)
                except OSError as error:
                    self.complain(path, error)

    def _send(self, archive: tarfile.TarFile, path: Path, name: str) -> None:
        status = path.lstat()
        if path.is_socket():
            self.complain(path, "is a socket")
            return
        archive.inodes = {}  # type: ignore[attr-defined]  # a second name is a second file
        member = archive.gettarinfo(path, name)
        times = self._date_ns or status.st_atime_ns, self._date_ns or status.st_mtime_ns
        member.pax_headers = {TIMES: f"{times[0]} {times[1]}"}
        if self._date_ns:
            member.mtime = member.uid = member.gid = 0
            member.uname = member.gname = ""
        if member.isreg():
            self._send_file(archive, path, member)
            return
        archive.addfile(member)
        if member.isdir():
            for below in sorted(path.iterdir()):
                try:
                    self._send(archive, below, f"{name}/{below.name}")
                except OSError as error:
                    self.complain(below, error)

    def _send_file(self, archive: tarfile.TarFile, path: Path, member: tarfile.TarInfo) -> None:
        with path.open("rb", buffering=0) as file:
            member.size = os.fstat(file.fileno()).st_size
            if member.size <= BLOCK:
                data = _read_all(file)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
                return
            try:
                archive.addfile(member, file)
            except BrokenPipeError:
                raise
            except OSError as error:
                # The stream is in the midst of this file: the other end must not continue.
                raise CopyError(f"{path}: the file changed while it was read ({error})") from error

    # -- the receiver --------------------------------------------------------------------------

    def receive(
        self,
        stream: IO[bytes],
        target: str,
        *,
        several: bool,
        asked: Collection[str] | None = None,
        recursive: bool = True,
    ) -> None:
        """Unpack `stream`: below `target` if that is a directory, else as `target`.

        A sender that is not trusted may send only the names in `asked`.
        """
        inside = Path(target).is_dir()
        if not inside and (several or target.endswith("/")):
            raise CopyError(f"{target}: there is no such directory")
        directories: list[tuple[Path, tarfile.TarInfo]] = []
        try:
            with tarfile.open(fileobj=stream, mode="r|", bufsize=BLOCK) as archive:
                for member in archive:
                    if asked is not None and not _is_asked(member, asked, recursive=recursive):
                        raise CopyError(f"the sender sent {member.name!r}, which was not requested")
                    path = _place(member.name, Path(target), inside=inside)
                    try:
                        self._make(archive, member, path, directories)
                    except OSError as error:
                        self.complain(path, error)
            while stream.read(BLOCK):  # the sender may still be writing the archive's padding
                pass
        except tarfile.TarError as error:
            raise CopyError(f"the copy was interrupted ({error})") from error
        finally:
            # Directories last: creating a file changes the directory's time, and needs write
            # permission.
            for path, member in reversed(directories):
                # EPERM, EROFS, ENOTSUP: the directory may be older than the copy, and not ours.
                with contextlib.suppress(OSError):
                    _settle(path, member)

    def _make(
        self,
        archive: tarfile.TarFile,
        member: tarfile.TarInfo,
        path: Path,
        directories: list[tuple[Path, tarfile.TarInfo]],
    ) -> None:
        if member.isdir():
            if not _is_directory(path):
                path.mkdir(0o700)
            directories.append((path, member))
            return
        if _is_directory(path):
            self.complain(path, "a directory of this name already exists")
            return
        partial = path.with_name(f"{PARTIAL}{secrets.token_hex(6)}")
        try:
            if member.isreg():
                _write(archive, member, partial)
            elif member.issym():
                partial.symlink_to(member.linkname)
            elif member.isfifo():
                os.mkfifo(partial, 0o600)
            else:
                self.complain(path, "is a device")
                return
            _settle(partial, member)
            partial.replace(path)
        finally:
            partial.unlink(missing_ok=True)


def _read_all(file: IO[bytes]) -> bytearray:
    data = bytearray()
    while part := file.read(BLOCK):
        data += part
        if len(data) > MOST_UNSIZED:
            raise OSError(
                f"contains more than {MOST_UNSIZED >> 20} MiB, although its reported size is "
                "smaller"
            )
    return data


def _is_asked(member: tarfile.TarInfo, asked: Collection[str], *, recursive: bool) -> bool:
    first, is_below, _ = member.name.partition("/")
    if is_below or member.isdir():
        return recursive and first in asked
    return first in asked and not member.issym()  # the sender follows a link that was named


def _write(archive: tarfile.TarFile, member: tarfile.TarInfo, partial: Path) -> None:
    source = archive.extractfile(member)
    assert source
    partial.touch(0o600, exist_ok=False)
    with partial.open("wb") as file:
        shutil.copyfileobj(source, file, BLOCK)


def _is_directory(path: Path) -> bool:
    """Return whether `path` itself is a directory, and not a link, which may lead anywhere."""
    return path.is_dir() and not path.is_symlink()


def _place(name: str, target: Path, *, inside: bool) -> Path:
    """Return the path for a tar member; raise CopyError for a path outside `target`."""
    first, *others = name.split("/")
    if {"", ".", ".."} & {first, *others}:
        raise CopyError(f"the sender sent {name!r}, which was not requested")
    path = target / first if inside else target
    for other in others:
        if not _is_directory(path):
            raise CopyError(f"{path}: is not a directory")
        path /= other
    return path


def _settle(path: Path, member: tarfile.TarInfo) -> None:
    """Give `path` mode and times of the original."""
    if not member.issym():
        path.chmod(member.mode & MODE)
    access, change = member.pax_headers[TIMES].split()
    os.utime(path, ns=(int(access), int(change)), follow_symlinks=False)


def _end(number: int, _: object) -> NoReturn:
    raise SystemExit(128 + number)  # runs all `finally` clauses


def main(how: str, name: str, *paths: str) -> int:
    """In a node: ``send`` files to standard output, or ``receive`` them from standard input."""
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _end)
    copy = Copy(name)
    try:
        if how.startswith("send"):
            with open(1, "wb", buffering=0, closefd=False) as stream:
                copy.send(paths, stream, recursive=how == "send-all", start=HOME)
        else:
            with open(0, "rb", buffering=0, closefd=False) as stream:
                copy.receive(stream, paths[0], several=how == "receive-several")
    except BrokenPipeError:
        return 1
    except CopyError as error:
        copy.fail(error)
    return int(copy.failed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
