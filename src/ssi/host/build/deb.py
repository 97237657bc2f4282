# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads the files of a Debian package without dpkg. See deb(5) for the format."""

from __future__ import annotations

import contextlib
import gzip
import io
import shutil
import tarfile
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO

from ssi.common.errors import BuildError
from ssi.host.build.plan import staged

MAGIC = b"!<arch>\n"
HEADER_SIZE = 60
NAME, SIZE = slice(0, 16), slice(48, 58)
CHUNK = 1 << 20
NO_TAR = b"?" * 512
"""dpkg would mistake an empty member for a package without files."""


def _read_members(deb: Path) -> dict[str, tuple[bytes, bytes]]:
    """Return the header and the contents of each member, by its name, up to `data.tar*`."""
    members = {}
    with deb.open("rb") as file:
        if file.read(len(MAGIC)) != MAGIC:
            raise BuildError(f"{deb} is not a Debian package")
        while (header := file.read(HEADER_SIZE))[SIZE].strip().isdigit():
            name, size = header[NAME].decode(errors="replace").rstrip(" /"), int(header[SIZE])
            members[name] = header, file.read(size)
            file.seek(size % 2, io.SEEK_CUR)
            if name.startswith("data.tar") and len(members[name][1]) == size:
                return members
    raise BuildError(f"{deb} is damaged: its data member is missing or incomplete")


@contextlib.contextmanager
def _open_member(deb: Path, name: str, data: bytes) -> Iterator[IO[bytes]]:
    """Yield the uncompressed contents of a member of `deb`."""
    import lzma  # noqa: PLC0415 - each start loads this module

    readers = {"": contextlib.nullcontext, ".gz": gzip.open, ".xz": lzma.open}
    damage: list[type[Exception]] = [
        tarfile.ReadError,
        EOFError,
        gzip.BadGzipFile,
        lzma.LZMAError,
        zlib.error,
    ]
    if (suffix := name.partition(".tar")[2]) == ".zst":
        import zstandard  # noqa: PLC0415 - tools/fetch_xterm.py runs without any library

        readers[suffix] = zstandard.ZstdDecompressor().stream_reader
        damage.append(zstandard.ZstdError)
    if suffix not in readers:
        raise BuildError(f"{deb} has an unsupported compression: {name}")
    try:
        with readers[suffix](io.BytesIO(data)) as stream:  # type: ignore[operator]
            yield stream
    except tuple(damage) as error:
        raise BuildError(f"{deb} is damaged: {error}") from error


@contextlib.contextmanager
def open_deb(deb: Path) -> Iterator[tarfile.TarFile]:
    """Yield the files of the package `deb` as a tar stream, which must be read in order."""
    name, (_, data) = _read_members(deb).popitem()
    with _open_member(deb, name, data) as stream, tarfile.open(fileobj=stream, mode="r|") as tar:
        yield tar


def split_deb(deb: Path, target: Path) -> None:
    """Write the package's parts, uncompressed.

    TARGET.tar gets the data, the directory TARGET.control the control files, and TARGET itself
    the package with an invalid data member, which is enough for apt.
    """
    with target.open("wb") as file:
        file.write(MAGIC)
        for name, (old, packed) in _read_members(deb).items():
            data = NO_TAR
            with _open_member(deb, name, packed) as stream:
                if name.startswith("data.tar"):
                    with Path(f"{target}.tar").open("wb") as tar:
                        shutil.copyfileobj(stream, tar, CHUNK)
                else:
                    data = stream.read()
            if name.startswith("control.tar"):
                _write_control(data, Path(f"{target}.control"))
            header = bytearray(old)
            header[NAME] = "".join(name.partition(".tar")[:2]).encode().ljust(NAME.stop)
            header[SIZE] = str(len(data)).encode().ljust(SIZE.stop - SIZE.start)
            file.write(header + data + b"\n" * (len(data) % 2))


def _write_control(archive: bytes, directory: Path) -> None:
    directory.mkdir()
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            if contents := tar.extractfile(member):
                (path := directory / Path(member.name).name).write_bytes(contents.read())
                path.chmod(member.mode & 0o777)


def _extract(
    tar: tarfile.TarFile, target: Path, members: Iterable[tarfile.TarInfo] | None = None
) -> None:
    tar.extraction_filter = lambda member, _: member  # a package may have absolute links
    tar.extractall(target, members)


def unpack_deb(deb: Path, target: Path) -> None:
    """Unpack the files of the package `deb` as the directory `target`."""
    with staged(target) as partial, open_deb(deb) as tar:
        partial.mkdir(parents=True)
        _extract(tar, partial)


def merge_deb(deb: Path, target: Path, skip: str) -> None:
    """Add the files of `deb` to `target`, except those whose names begin with `skip`."""
    with open_deb(deb) as tar:
        _extract(tar, target, (member for member in tar if not member.name.startswith(skip)))


def unpack_tar(archive: Path, target: Path) -> None:
    """Unpack one of our own tar archives into the directory `target`."""
    with tarfile.open(archive) as tar:
        _extract(tar, target)
