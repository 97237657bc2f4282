# SPDX-License-Identifier: GPL-2.0-or-later
"""Encodes and decodes the FUSE messages that ssid needs, as in linux/fuse.h and linux/ssi.h.

This module does no I/O; `fusechannel` does that. Numbers are in native byte order.
"""

from __future__ import annotations

import enum
import itertools
import stat
import struct
from collections.abc import Iterable

from ssi.common import uapi
from ssi.common.errors import ProtocolError
from ssi.common.wire import Record, Value


class Op(enum.IntEnum):
    """The kernel's requests; ssid answers any other request with ENOSYS."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    OPEN = 14
    READ = 15
    WRITE = 16
    MKNOD = 8
    UNLINK = 10
    STATFS = 17
    RELEASE = 18
    INIT = 26
    OPENDIR = 27
    RELEASEDIR = 29
    CREATE = 35
    INTERRUPT = 36
    DESTROY = 38
    IOCTL = 39
    POLL = 40
    BATCH_FORGET = 42
    READDIRPLUS = 44
    CUSE_INIT = 4096
    FIND_SOCKET = uapi.CUSE_FIND_SOCKET
    WRITE_PROGRAM = uapi.CUSE_WRITE_PROGRAM
    MQ_OPEN = uapi.CUSE_MQ_OPEN
    MQ_MADE = uapi.CUSE_MQ_MADE
    MQ_UNLINK = uapi.CUSE_MQ_UNLINK
    MQ_UNLINKED = uapi.CUSE_MQ_UNLINKED
    MQ_CHANGED = uapi.CUSE_MQ_CHANGED


UNANSWERED = frozenset({Op.FORGET, Op.BATCH_FORGET})

MINOR = 45
ROOT = 1
DIRECT_IO = 1
NO_FLUSH = 1 << 5
BUFFER = 1 << 18
"""The buffer size for the largest request, with a margin. The kernel requires at least 8 KiB."""

# The flags that INIT negotiates.
AUTO_INVAL_DATA = 1 << 12
DO_READDIRPLUS = 1 << 13
NO_OPEN_SUPPORT = 1 << 17
PARALLEL_DIROPS = 1 << 18
MAX_PAGES = 1 << 22
INIT_EXT = 1 << 30
HAS_RESEND = 1 << 39
WANTED = (
    AUTO_INVAL_DATA
    | DO_READDIRPLUS
    | NO_OPEN_SUPPORT
    | PARALLEL_DIROPS
    | MAX_PAGES
    | INIT_EXT
    | HAS_RESEND
)

RESENT = 1 << 63
"""Set in the number of a request that is repeated."""

NOTIFY_POLL = 1
NOTIFY_INVAL_INODE = 2
NOTIFY_INVAL_ENTRY = 3
NOTIFY_STORE = 4
NOTIFY_RESEND = 7

HEAD = struct.Struct("=IIQQIIIHH")
_REPLY = struct.Struct("=IiQ")
_ATTR = struct.Struct("=6Q10I")
_ENTRY = struct.Struct("=QQQQII")
_ATTR_OUT = struct.Struct("=QII")
_DIRENT = struct.Struct("=QQII")
_READ = struct.Struct("=QQII")
_WRITE = struct.Struct("=QQIIQII")
_WRITTEN = struct.Struct("=II")
_UNIQUE = struct.Struct("=Q")
_INIT_IN = struct.Struct("=IIII")
_INIT_OUT = struct.Struct("=IIIIHHIIHHIIH22x")
_OPEN_OUT = struct.Struct("=QIi")
_INVAL_INODE = struct.Struct("=Qqq")
_INVAL_ENTRY = struct.Struct("=QII")
_STORE = struct.Struct("=QQII")

NANO = 10**9

ERESTARTSYS = 512
"""The answer to an interrupted request: the kernel returns EINTR, or restarts the call."""


class FuseRequest(Record):
    """A request from the kernel, with its operation, FUSE node and caller."""

    unique: int
    op: int
    node: int
    uid: int
    pid: int
    """The calling thread; 0 for a thread outside this PID namespace."""
    payload: bytes

    @property
    def number(self) -> int:
        """The request's number, which a repeated request keeps."""
        return self.unique & ~RESENT

    @property
    def name(self) -> str:
        """The name of a LOOKUP."""
        return self.payload.rstrip(b"\0").decode(errors="surrogateescape")

    @property
    def reading(self) -> tuple[int, int, int]:
        """The handle, offset and size of a READ or READDIR."""
        handle, offset, size, _ = _READ.unpack_from(self.payload)
        return handle, offset, size

    @property
    def written(self) -> bytes:
        """The data of a WRITE."""
        return self.payload[_WRITE.size :]

    @property
    def interrupted(self) -> int:
        """The number of the request to which an INTERRUPT refers."""
        number: int = _UNIQUE.unpack_from(self.payload)[0]
        return number


class Attributes(Value):
    """The stat fields of a FUSE node. `mtime_ns` also tells the kernel if its cache is stale."""

    node: int
    mode: int
    size: int = 0
    uid: int = 0
    gid: int = 0
    mtime_ns: int = 0
    flags: int = 0
    rdev: int = 0
    """The device number in the kernel's 32-bit encoding."""
    links: int = 1

    def pack(self) -> bytes:
        """Return the attributes as struct fuse_attr."""
        seconds, rest = divmod(self.mtime_ns, NANO)
        return _ATTR.pack(
            self.node,
            self.size,
            0,
            seconds,
            seconds,
            seconds,
            rest,
            rest,
            rest,
            self.mode,
            self.links,
            self.uid,
            self.gid,
            self.rdev,
            4096,
            self.flags,
        )


class FuseEntry(Value):
    """A directory entry: its attributes, and how long the kernel may cache them and the name."""

    attributes: Attributes
    name_s: float = 0.0
    attributes_s: float = 0.0
    generation: int = 0

    def pack(self) -> bytes:
        """Return the entry as struct fuse_entry_out."""
        names, attributes = (divmod(int(s * NANO), NANO) for s in (self.name_s, self.attributes_s))
        return (
            _ENTRY.pack(
                self.attributes.node,
                self.generation,
                names[0],
                attributes[0],
                names[1],
                attributes[1],
            )
            + self.attributes.pack()
        )


NO_ENTRY = bytes(_ENTRY.size + _ATTR.size)
"""An empty entry in a listing: the kernel looks the name up when needed."""


def pack_nothing(valid_s: float) -> bytes:
    """Return the answer to a LOOKUP of a name that stays absent for `valid_s` seconds."""
    return FuseEntry(Attributes(0, 0), valid_s).pack()


def parse_request(data: bytes) -> FuseRequest:
    """Return the request in `data`, or raise ProtocolError."""
    if len(data) < HEAD.size:
        raise ProtocolError(f"a FUSE request of {len(data)} bytes")
    length, op, unique, node, uid, _, pid, _, _ = HEAD.unpack_from(data)
    if length != len(data):
        raise ProtocolError(f"a FUSE request of {len(data)} bytes that says {length}")
    return FuseRequest(unique, op, node, uid, pid, data[HEAD.size :])


def pack_reply(unique: int, payload: bytes = b"", error: int = 0) -> bytes:
    """Return the answer to request `unique`."""
    return _REPLY.pack(_REPLY.size + len(payload), -error, unique) + payload


def pack_init(payload: bytes) -> bytes:
    """Return the answer to INIT; raises ProtocolError if the kernel's major version differs."""
    major, minor, readahead, offered = _INIT_IN.unpack_from(payload)
    if major != 7:
        raise ProtocolError(f"FUSE {major}.{minor}")
    if offered & INIT_EXT:
        offered |= struct.unpack_from("=I", payload, _INIT_IN.size)[0] << 32
    flags = offered & WANTED
    return _INIT_OUT.pack(
        7,
        min(minor, MINOR),
        readahead,
        flags & 0xFFFFFFFF,
        16,
        12,
        1 << 17,
        1,
        32,
        0,
        flags >> 32,
        0,
        0,
    )


def pack_attributes(attributes: Attributes, valid_s: float) -> bytes:
    """Return the answer to GETATTR."""
    seconds, rest = divmod(int(valid_s * NANO), NANO)
    return _ATTR_OUT.pack(seconds, rest, 0) + attributes.pack()


def pack_open(handle: int, flags: int = 0) -> bytes:
    """Return the answer to OPEN or OPENDIR."""
    return _OPEN_OUT.pack(handle, flags, 0)


def pack_written(size: int) -> bytes:
    """Return the answer to WRITE."""
    return _WRITTEN.pack(size, 0)


def pack_dirent(name: str, offset: int, kind: int, node: int = 1) -> bytes:
    """Return one name of a listing; `offset` is the position of the next name.

    `kind` is the file type as in a mode, `node` not 0.
    """
    data = name.encode(errors="surrogateescape")
    whole = _DIRENT.pack(node, offset, len(data), (kind >> 12) & 15) + data
    return whole + bytes(-len(whole) % 8)


def pack_listing(names: Iterable[tuple[str, FuseEntry | int]], request: FuseRequest) -> bytes:
    """Return the requested part of a directory listing: "." and "..", and then `names`.

    Each name comes with its entry, or only its mode: the kernel then asks for more when needed.
    """
    _, offset, size = request.reading
    dots = ((name, stat.S_IFDIR) for name in (".", ".."))
    parts = (
        pack_listed(name, number, entry)
        for number, (name, entry) in enumerate(itertools.chain(dots, names), 1)
        if number > offset
    )
    return fill(parts, size)


def pack_listed(name: str, offset: int, entry: FuseEntry | int) -> bytes:
    """Return one name of a listing, with its entry if that is known, else with its mode."""
    if isinstance(entry, int):
        return NO_ENTRY + pack_dirent(name, offset, entry)
    attributes = entry.attributes
    return entry.pack() + pack_dirent(name, offset, attributes.mode, attributes.node)


def fill(parts: Iterable[bytes], size: int) -> bytes:
    """Return as many complete `parts` as fit in `size` bytes."""
    data = bytearray()
    for part in parts:
        if len(data) + len(part) > size:
            break
        data += part
    return bytes(data)


def pack_inval(node: int) -> bytes:
    """Return the notification that invalidates the kernel's cache of `node`."""
    return pack_notice(NOTIFY_INVAL_INODE, _INVAL_INODE.pack(node, 0, 0))


def pack_forget(directory: int, name: str) -> bytes:
    """Return the notification that invalidates the kernel's cache of a name."""
    data = name.encode()
    return pack_notice(
        NOTIFY_INVAL_ENTRY, _INVAL_ENTRY.pack(directory, len(data), 0) + data + b"\0"
    )


def pack_store(node: int, data: bytes) -> bytes:
    """Return the notification that caches `data` as the start of `node`."""
    return pack_notice(NOTIFY_STORE, _STORE.pack(node, 0, len(data), 0) + data)


def pack_notice(code: int, payload: bytes = b"") -> bytes:
    """Return a notification: a message to the kernel that does not answer a request."""
    return _REPLY.pack(_REPLY.size + len(payload), code, 0) + payload
