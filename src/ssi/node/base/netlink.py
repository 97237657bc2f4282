# SPDX-License-Identifier: GPL-2.0-or-later
"""A minimal netlink client, on which `routes` and `nftables` build."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from typing import Self

_HEAD = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")
_NLM_F_REQUEST = 1
NLM_F_ACK = 4
_NLM_F_DUMP = 0x300

# Flags of requests that create an object.
NLM_F_CREATE = 0x400
NLM_F_EXCL = 0x200
NLM_F_REPLACE = 0x100

_NLMSG_ERROR = 2
_NLMSG_DONE = 3
_NLA_F_NESTED = 0x8000
_BUFFER_BYTES = 1 << 16
ANSWER_S = 5
_ANSWER_TIME = struct.pack("=qq", ANSWER_S, 0)


def attribute(kind: int, data: bytes) -> bytes:
    """Return an attribute with its header and padding."""
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(data), kind) + data + bytes(-len(data) % 4)


def nest(kind: int, *attributes: bytes) -> bytes:
    """Return an attribute that consists of other attributes."""
    return attribute(kind | _NLA_F_NESTED, b"".join(attributes))


def split_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the kind and the data of each attribute in `data`."""
    start = 0
    while start + _ATTRIBUTE.size <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, start)
        yield kind & ~_NLA_F_NESTED, data[start + _ATTRIBUTE.size : start + length]
        start += max(length, _ATTRIBUTE.size) + 3 & ~3


def read_attributes(data: bytes) -> dict[int, bytes]:
    """Return the attributes in `data` by their kinds."""
    return dict(split_attributes(data))


class Netlink:
    """A socket of one netlink protocol."""

    def __init__(self, protocol: int) -> None:
        self._socket = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol
        )
        # Python's own timeout would cost a poll before each call.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _ANSWER_TIME)
        self._number = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def ask(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Send a request that changes or queries one object; raises OSError."""
        return list(self._ask(kind, body, NLM_F_ACK | flags))

    def dump(self, kind: int, body: bytes) -> Iterator[bytes]:
        """Return all objects of a kind; raises OSError."""
        return self._ask(kind, body, _NLM_F_DUMP)

    def _pack(self, kind: int, body: bytes, flags: int) -> bytes:
        self._number += 1
        size = _HEAD.size + len(body)
        return (
            _HEAD.pack(size, kind, _NLM_F_REQUEST | flags, self._number, 0)
            + body
            + bytes(-size % 4)
        )

    def _ask(self, kind: int, body: bytes, flags: int) -> Iterator[bytes]:
        self._socket.send(self._pack(kind, body, flags))
        return self._answers(self._number)

    def _answers(self, first: int) -> Iterator[bytes]:
        """Yield the kernel's replies until the last request is answered; raises OSError."""
        while True:
            data, start = self._socket.recv(_BUFFER_BYTES), 0
            while start < len(data):
                length, answer, _, number, _ = _HEAD.unpack_from(data, start)
                payload = data[start + _HEAD.size : start + length]
                start += length + 3 & ~3
                if number < first:
                    continue  # a reply to an abandoned request
                if answer == _NLMSG_ERROR and (
                    error := -int.from_bytes(payload[:4], "little", signed=True)
                ):
                    raise OSError(error, os.strerror(error))
                if answer not in {_NLMSG_ERROR, _NLMSG_DONE}:
                    yield payload
                elif number == self._number:
                    return
