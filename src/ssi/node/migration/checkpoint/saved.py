# SPDX-License-Identifier: GPL-2.0-or-later
"""The format of a checkpoint file: two header lines, a line with their signature, and the images.

    SSI checkpoint 1
    {"pid": ..., ...}
    HMAC-SHA256 of both lines, with a key that only root can read
    the images, concatenated in the order given in the second line

The second line contains the size and digest of each image, so a cluster rejects a file of any other
origin at the third line. This matters because CRIU runs as root, and a forged image could make it
do anything.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import os
import secrets
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import ProtocolError, SsiError
from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Pid, Uid
from ssi.node.base.capabilities import CapabilitySet
from ssi.node.migration.checkpoint.deletedfiles import DeletedFile
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.files.usedfiles import UsedFiles
from ssi.node.process.files.processset import Scope
from ssi.node.process.table.stops import Stops
from ssi.node.userland.root import SYSROOT

MAGIC = b"SSI checkpoint 1\n"
MAGIC_OF_TREE = b"SSI checkpoint 2\n"
"""An older release must refuse a process tree, because it would check only the first process."""
KEY = SYSROOT / "var/lib/ssi/checkpoint.key"
KEY_BYTES = 32
MAX_HEADER = 4 * 2**20
PIECE = 2**20

_SIGNED = 64


class BadFile(SsiError):
    """The file was not written by this cluster, or is incomplete."""

    code = "bad-file"


class SavedImage(Record):
    """The name, size and SHA-256 digest of one image in a checkpoint."""

    name: str
    size: Natural
    digest: str

    def __post_init__(self) -> None:
        if "/" in self.name or not self.name.endswith(".img"):
            raise ProtocolError(f"an image called {self.name!r:.60}")


class SavedDescendant(Record):
    """The header's description of a descendant of the saved process."""

    pid: Pid
    belongings: UsedFiles
    stops: Stops | None = None


class SavedProcess(Record):
    """The header of a checkpoint file, which describes the saved process."""

    pid: Pid
    threads: Sequence[Pid]
    argv: Sequence[str]
    uids: Sequence[Uid]
    gids: Sequence[Uid]
    groups: Sequence[Uid]
    node: Natural
    """The node on which the process ran."""
    time: Natural
    """When the process was saved, in seconds."""
    kernel: str
    processor: Sequence[str]
    """The feature flags of that node's CPU."""
    pages: Natural
    clocks: ClockReadings
    terminals: Sequence[tuple[Natural, Natural]]
    """The images' file entries that were terminals, each with its descriptor number."""
    belongings: UsedFiles
    images: Sequence[SavedImage] = ()
    is_tree: bool = False
    descendants: Sequence[SavedDescendant] = ()
    nameless: Sequence[DeletedFile] = ()
    sockets: Sequence[tuple[str, str]] = ()
    """Path and identity of the file of each Unix socket that the processes have bound."""
    capabilities: CapabilitySet = 0
    """The union of the processes' permitted sets."""
    architecture: str = ""
    """That of the node's kernel, "um" or "x86". Older checkpoints do not have it."""

    @property
    def scope(self) -> Scope:
        return Scope.TREE if self.is_tree else Scope.PROCESS

    @property
    def members(self) -> dict[int, UsedFiles]:
        """The files of each saved process, with parents before their children."""
        return {self.pid: self.belongings} | {one.pid: one.belongings for one in self.descendants}


def read_key(path: Path = KEY) -> bytes:
    """Return the signing key of all nodes, creating the key at first use; raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return _check_key(path.read_bytes())
    path.parent.mkdir(mode=0o755, exist_ok=True)
    fresh = path.with_suffix(f".{secrets.token_hex(8)}")
    fd = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with os.fdopen(fd, "wb") as file:
        file.write(secrets.token_bytes(KEY_BYTES))
        file.flush()
        os.fsync(fd)
    try:
        # Two nodes may create a key at the same time: the first key counts.
        with contextlib.suppress(FileExistsError):
            os.link(fresh, path)
    finally:
        fresh.unlink()
    return _check_key(path.read_bytes())


def _check_key(key: bytes) -> bytes:
    if len(key) != KEY_BYTES:
        raise BadFile(f"/{KEY.relative_to(SYSROOT)} has {len(key)} bytes instead of {KEY_BYTES}")
    return key


def _sign(key: bytes, lines: bytes) -> bytes:
    return hmac.digest(key, lines, "sha256").hex().encode()


def digest_images(directory: Path) -> list[SavedImage]:
    """Return name, size and digest of each image in a directory; raises OSError."""
    found = []
    for path in sorted(directory.glob("*.img")):
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        found.append(SavedImage(path.name, path.stat().st_size, digest))
    return found


def render_head(saved: SavedProcess, key: bytes) -> bytes:
    """Return the signed header of the file; raises BadFile if the header would be too long."""
    lines = (MAGIC_OF_TREE if saved.is_tree else MAGIC) + wire.encode(saved)
    if len(lines) > MAX_HEADER:
        raise BadFile("the process has too many files and mappings for the header of a checkpoint")
    return lines + _sign(key, lines) + b"\n"


Read = Callable[[], Awaitable[bytes]]


class Source:
    """A buffered reader for bytes that arrive in pieces. An empty piece marks the end."""

    def __init__(self, read: Read) -> None:
        self._read = read
        self._rest = b""

    async def take(self, most: int) -> bytes:
        """Return some of the next bytes; none at the end."""
        if not self._rest:
            self._rest = await self._read()
        data, self._rest = self._rest[:most], self._rest[most:]
        return data

    async def take_line(self, most: int) -> bytes:
        """Return a line, or the available bytes if no newline comes."""
        line = bytearray()
        while len(line) < most:
            text, newline, rest = (await self.take(most - len(line))).partition(b"\n")
            line += text + newline
            self._rest = rest + self._rest
            if newline or not text:
                break
        return bytes(line)


async def receive_head(source: Source, key: bytes) -> SavedProcess:
    """Return the header of a file that this cluster has signed; raises BadFile."""
    if (magic := await source.take_line(len(MAGIC))) not in {MAGIC, MAGIC_OF_TREE}:
        raise BadFile("the file is not a checkpoint, or has the format of another version")
    line = await source.take_line(MAX_HEADER)
    signed = await source.take_line(_SIGNED + 1)
    if not hmac.compare_digest(signed, _sign(key, magic + line) + b"\n"):
        raise BadFile(
            "the file was not written by this cluster, is incomplete, or has been changed"
        )
    return wire.load(SavedProcess, wire.decode(line))


async def receive_images(source: Source, saved: SavedProcess, directory: Path | None) -> None:
    """Check the images of a file, and write them into a directory; raises BadFile, OSError."""
    for image in saved.images:
        digest, left = hashlib.sha256(), image.size
        path = directory / image.name if directory else Path(os.devnull)
        with path.open("xb" if directory else "wb", buffering=0) as file:
            while left:
                data = await source.take(min(left, PIECE))
                if not data:
                    raise BadFile("the file is incomplete: its end is missing")
                digest.update(data)
                file.write(data)
                left -= len(data)
        if not hmac.compare_digest(digest.hexdigest(), image.digest):
            raise BadFile("the file has been changed since it was written")
    if await source.take(1):
        raise BadFile("the file has extra data at its end")
