# SPDX-License-Identifier: GPL-2.0-or-later
"""Objects of other nodes as they were last seen here, to be made anew when their node is dead.

The porter keeps them in RAM, in a file each: who comes after one that was killed has them, too.
"""

from __future__ import annotations

import contextlib
import dataclasses
import struct
from pathlib import Path

from ssi.common.errors import ProtocolError
from ssi.node.porter.frames import Kind

FOLDER = Path("/run/ssi/objects")

_HEAD = struct.Struct("=QQII")
_OWNER = struct.Struct("=I")


@dataclasses.dataclass(frozen=True, slots=True)
class Snapshot:
    """One, as its node has said it (struct frame_kept of native/porter/frame.h)."""

    owner: int
    """What porters call that node."""
    version: int
    object: int
    is_whole: bool
    """Whether it was small enough to be kept."""
    name: bytes
    data: bytes

    @classmethod
    def load(cls, owner: int, data: bytes) -> Snapshot:
        """Read it, or raise ProtocolError."""
        if len(data) < _HEAD.size:
            raise ProtocolError(f"a snapshot of {len(data)} bytes")
        version, number, is_whole, length = _HEAD.unpack_from(data)
        name = data[_HEAD.size : _HEAD.size + length]
        return cls(owner, version, number, bool(is_whole), name, data)


class Snapshots:
    """All of a kind that this node has."""

    def __init__(self, kind: Kind, folder: Path = FOLDER) -> None:
        self._kind = kind
        self._folder = folder
        folder.mkdir(mode=0o700, exist_ok=True)

    def _path(self, number: int) -> Path:
        return self._folder / f"{int(self._kind)}-{number:016x}"

    def find(self, number: int) -> Snapshot | None:
        """Return what is known of an object."""
        return self._read(self._path(number))

    @staticmethod
    def _read(path: Path) -> Snapshot | None:
        with contextlib.suppress(OSError, ProtocolError, struct.error):
            data = path.read_bytes()
            return Snapshot.load(_OWNER.unpack_from(data)[0], data[_OWNER.size :])
        return None

    def list_of(self, owner: int) -> list[Snapshot]:
        """Return those of a node, in one of its lives."""
        paths = self._folder.glob(f"{int(self._kind)}-{'[0-9a-f]' * 16}")
        found = [self._read(path) for path in paths]
        return sorted(
            (one for one in found if one and one.owner == owner), key=lambda one: one.object
        )

    def forget(self, number: int) -> None:
        """The object is no more."""
        self._path(number).unlink(missing_ok=True)

    def list_copied(self) -> list[int]:
        """Return the objects of this node that other nodes may know."""
        paths = self._folder.glob(f"{int(self._kind)}-*.copied")
        return sorted(int(path.stem.partition("-")[2], 16) for path in paths)

    def take_copied(self, number: int) -> bool:
        """Tell whether other nodes may know an object of this one, which is no more."""
        path = self._path(number).with_suffix(".copied")
        copied = path.exists()
        path.unlink(missing_ok=True)
        return copied
