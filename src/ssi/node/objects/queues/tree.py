# SPDX-License-Identifier: GPL-2.0-or-later
"""The FUSE file system /dev/mqueue, which shows the queues of all nodes as files.

The entries of local queues are redirected to the kernel's own files.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import os
import stat
from urllib.parse import unquote_to_bytes

from ssi.common import uapi
from ssi.common.errors import SsiError
from ssi.node.base import fuse
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.base.fusechannel import answer_by
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.objects import Home
from ssi.node.objects.queues.ends import QueueEnds
from ssi.node.objects.queues.homes import QueueHomes, queue_name
from ssi.node.objects.queues.own import ReadQueueFile

DIRECTORY = stat.S_IFDIR | 0o1777
TIMEOUT_S = 5.0
REMOVING = 1 << 57
"""Set in the numbers of this file system's requests, to tell them from /dev/ssi's requests."""

MAX_TEXT = 4096


def _number_of(name: str, home: Home) -> int:
    """Return the kernel's number for a queue; the next ssid computes the same number."""
    digest = hashlib.blake2b(f"{name} {home.node} {home.boot}".encode(), digest_size=7).digest()
    return fuse.ROOT + 1 + int.from_bytes(digest, "little")


def _shown(name: str) -> str:
    return unquote_to_bytes(name).decode(errors="surrogateescape")


async def _refuse(_: FuseRequest) -> bytes:
    raise OSError(errno.EPERM, "only mq_open creates files in /dev/mqueue")


class QueueTree:
    """Answers the kernel's FUSE requests for /dev/mqueue."""

    def __init__(self, homes: QueueHomes, ends: QueueEnds, rpc: Rpc) -> None:
        self._homes = homes
        self._ends = ends
        self._rpc = rpc
        self.answer = answer_by(
            {
                Op.LOOKUP: self._look_up,
                Op.GETATTR: self._stat,
                Op.READ: self._read,
                Op.UNLINK: self._unlink,
                Op.READDIRPLUS: self._list,
                Op.CREATE: _refuse,
                Op.MKNOD: _refuse,
            }
        )

    async def _fetch_file(self, name: str, home: Home) -> tuple[Attributes, bytes]:
        """Return the attributes and the contents of a queue's file; raises OSError."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while self._homes.is_moving(name):
                    await self._homes.wait_change()
                home = self._homes.find(name) or home
                file = await self._rpc.ask(home.node, ReadQueueFile(name))
        except (SsiError, TimeoutError) as error:
            raise OSError(errno.EIO, "no answer") from error
        if file is None:
            raise FileNotFoundError(errno.ENOENT, name)
        text = file.text[:MAX_TEXT]
        here = home == self._homes.own
        attributes = Attributes(
            _number_of(name, home),
            stat.S_IFREG | file.mode,
            len(text),
            file.uid,
            file.gid,
            flags=uapi.FUSE_ATTR_ELSEWHERE if here else uapi.FUSE_ATTR_UNSIZED,
        )
        return attributes, text

    def _find(self, number: int) -> tuple[str, Home]:
        for name, home in self._homes.there.items():
            if _number_of(name, home) == number:
                return name, home
        raise FileNotFoundError(errno.ENOENT, "the queue is gone")

    async def _look_up(self, request: FuseRequest) -> bytes:
        name = queue_name(os.fsencode(request.name))
        home = self._homes.there.get(name)
        if request.node != fuse.ROOT or home is None:
            raise FileNotFoundError(errno.ENOENT, request.name)
        attributes, _ = await self._fetch_file(name, home)
        return FuseEntry(attributes).pack()

    async def _stat(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            return fuse.pack_attributes(Attributes(fuse.ROOT, DIRECTORY, links=2), 0)
        attributes, _ = await self._fetch_file(*self._find(request.node))
        return fuse.pack_attributes(attributes, 0)

    async def _read(self, request: FuseRequest) -> bytes:
        _, offset, size = request.reading
        _, text = await self._fetch_file(*self._find(request.node))
        return text[offset : offset + size]

    async def _unlink(self, request: FuseRequest) -> bytes:
        name = os.fsencode(request.name)
        await self._ends.remove(request.number | REMOVING, request.pid, name)
        return b""

    async def _list(self, request: FuseRequest) -> bytes:
        names = [(_shown(name), stat.S_IFREG) for name in sorted(self._homes.there)]
        return fuse.pack_listing(names, request)
