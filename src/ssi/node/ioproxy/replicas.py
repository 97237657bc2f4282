# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads the replicas of remote objects, from which a new owner recreates a lost node's objects.

The I/O proxy keeps each replica in a file in RAM, so replicas survive its restart and ssid's.
"""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path

from ssi.common.errors import ProtocolError
from ssi.common.wire import Record
from ssi.node.ioproxy.frames import ObjectKind

DIRECTORY = Path("/run/ssi/objects")

_HEAD = struct.Struct("=QQII")
_OWNER = struct.Struct("=I")


class ObjectReplica(Record):
    """A replica: an object's state as its owner sent it (frame_kept in native/ioproxy/frame.h)."""

    owner: int
    """The I/O proxies' number for the owner node."""
    version: int
    object: int
    is_whole: bool
    """Whether the object was small enough for a replica."""
    name: bytes
    data: bytes

    @classmethod
    def load(cls, owner: int, data: bytes) -> ObjectReplica:
        """Parse a replica, or raise ProtocolError."""
        if len(data) < _HEAD.size:
            raise ProtocolError(f"a snapshot of {len(data)} bytes")
        version, number, is_whole, length = _HEAD.unpack_from(data)
        name = data[_HEAD.size : _HEAD.size + length]
        return cls(owner, version, number, bool(is_whole), name, data)


class ObjectReplicas:
    """This node's replicas of one kind of object."""

    def __init__(self, kind: ObjectKind, directory: Path = DIRECTORY) -> None:
        self._kind = kind
        self._directory = directory
        directory.mkdir(mode=0o700, exist_ok=True)

    def _path(self, number: int) -> Path:
        return self._directory / f"{int(self._kind)}-{number:016x}"

    def find(self, number: int) -> ObjectReplica | None:
        """Return an object's replica."""
        return self._read(self._path(number))

    @staticmethod
    def _read(path: Path) -> ObjectReplica | None:
        # A replica that is missing, or unreadable for any reason, cannot be inherited.
        with contextlib.suppress(OSError, ProtocolError, struct.error):
            data = path.read_bytes()
            return ObjectReplica.load(_OWNER.unpack_from(data)[0], data[_OWNER.size :])
        return None

    def list_of(self, owner: int) -> list[ObjectReplica]:
        """Return the replicas that came from one boot of a node."""
        paths = self._directory.glob(f"{int(self._kind)}-{'[0-9a-f]' * 16}")
        found = [self._read(path) for path in paths]
        return sorted(
            (one for one in found if one and one.owner == owner), key=lambda one: one.object
        )

    def forget(self, number: int) -> None:
        """Delete the replica of a removed object."""
        self._path(number).unlink(missing_ok=True)

    def list_copied(self) -> list[int]:
        """Return the objects of this node that other nodes may know."""
        paths = self._directory.glob(f"{int(self._kind)}-*.copied")
        return sorted(int(path.stem.partition("-")[2], 16) for path in paths)

    def take_copied(self, number: int) -> bool:
        """Return whether other nodes may have a replica of a removed object; clear that mark."""
        path = self._path(number).with_suffix(".copied")
        copied = path.exists()
        path.unlink(missing_ok=True)
        return copied
