# SPDX-License-Identifier: GPL-2.0-or-later
"""The FUSE file system /devfs, which has a directory of devices for each node that is up.

Each node also has an unlisted directory, which is /dev for that node's processes while they run
here (fuse-elsewhere.patch). It shows the home node's devices, except that this node supplies the
devices that are the same on all nodes or belong to the running kernel. A terminal's number
identifies its node. On the home node itself, all devices are local.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import re
import stat
from collections.abc import Callable
from pathlib import Path

from ssi.common import uapi
from ssi.common.errors import SsiError, TimedOut
from ssi.node.base import fuse
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.base.fusechannel import Readings, answer_by
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.rpc import Rpc
from ssi.node.objects.devfs import streams
from ssi.node.objects.devfs.inodes import (
    HOME,
    TERMINALS,
    FileInfo,
    Inodes,
    encode_device,
    terminal_node,
)
from ssi.node.objects.devfs.own import StatDevice

SHORT_S = 1.0
"""How long the kernel caches an entry: the device's node looks the path up again on each open."""

TIMEOUT_S = 5.0
DIRECTORY = stat.S_IFDIR | 0o755
NODE = re.compile(r"node([1-9]\d{0,3})")

LONG_S = 1e6
"""The cache time for local files under the mount. The kernel looks them up itself, and detects
their removal."""

OWN = frozenset(
    {
        "null",
        "zero",
        "full",
        "random",
        "urandom",
        "fd",
        "stdin",
        "stdout",
        "stderr",
        "tty",
        "ssi",
        "ptmx",
        "shm",
        "mqueue",
        "hugepages",
        "log",
        "fuse",
        "cuse",
        "net",
        "futexes",
        "gates",
        "notices",
    }
)
"""The entries of /dev that a migrated process gets from the node on which it runs."""

TTY = "tty"


_DIRECTORY = FileInfo("", DIRECTORY, 0, 0, 0, 0, 2, 0)


class DeviceTree:
    """Answers the kernel's FUSE requests for /devfs."""

    def __init__(self, inodes: Inodes, rpc: Rpc, ics: Ics, find_root: Callable[[], Path]) -> None:
        """`find_root` returns this node's /dev."""
        self._find_root = find_root
        self._inodes = inodes
        self._rpc = rpc
        self._ics = ics
        self._listings = Readings[tuple[FileInfo, list[FileInfo]]]()
        self.answer = answer_by(
            {
                Op.LOOKUP: self._look_up,
                Op.GETATTR: self._stat,
                Op.READLINK: self._read_link,
                Op.READDIRPLUS: self._list,
            }
        )

    # -- lookups ---------------------------------------------------------------------------------

    async def _ask(
        self, node: int, path: str, *, inside: bool = False
    ) -> tuple[FileInfo, list[FileInfo]]:
        """Return the attributes and entries of a path on a node; raises OSError."""
        if not self._rpc.is_alive(node):
            raise OSError(errno.ENOENT, f"node{node} is down")
        try:
            async with asyncio.timeout(TIMEOUT_S):
                entries, found = await self._ics.collect(node, StatDevice(path, inside), FileInfo)
        except (TimedOut, TimeoutError) as error:
            raise OSError(errno.ETIMEDOUT, "no answer") from error
        except SsiError as error:
            raise OSError(errno.EIO, str(error)) from error
        if found.info is None:
            raise OSError(found.error, os.strerror(found.error))
        return found.info, entries

    def _entry(self, node: int, path: str, info: FileInfo) -> FuseEntry:
        number = self._inodes.number_of(node, path)
        device = stat.S_ISCHR(info.mode) or stat.S_ISBLK(info.mode)
        attributes = Attributes(
            number,
            info.mode,
            info.size,
            info.uid,
            info.gid,
            info.mtime_ns,
            uapi.FUSE_ATTR_FOREIGN if device else 0,
            encode_device(info.rdev),
            info.links,
        )
        return FuseEntry(attributes, SHORT_S, SHORT_S)

    def _node_entry(self, node: int) -> FuseEntry:
        here = node == self._rpc.node
        number = self._inodes.number_of(node, "")
        attributes = Attributes(
            number, DIRECTORY, flags=uapi.FUSE_ATTR_ELSEWHERE if here else 0, links=2
        )
        return FuseEntry(attributes, SHORT_S, SHORT_S)

    async def _find_entry(self, node: int, path: str) -> FuseEntry:
        if node < 0:
            return await self._find_home_entry(-node, path)
        if not path:
            return self._node_entry(node)
        info, _ = await self._ask(node, path)
        return self._entry(node, path, info)

    async def _look_up(self, request: FuseRequest) -> bytes:
        name = request.name
        if request.node != fuse.ROOT:
            node, above = self._inodes.find(request.node)
            return (await self._find_entry(node, f"{above}/{name}".lstrip("/"))).pack()
        if match := HOME.fullmatch(name):
            return self._home_entry(int(match[1]), "", _DIRECTORY).pack()
        if stream := streams.look_up(name):
            return stream.pack()
        match = NODE.fullmatch(name)
        if not match or int(match[1]) not in self._rpc.alive:
            raise FileNotFoundError(errno.ENOENT, name)
        return self._node_entry(int(match[1])).pack()

    async def _stat(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            links = 2 + len(self._rpc.alive)
            return fuse.pack_attributes(Attributes(fuse.ROOT, DIRECTORY, links=links), SHORT_S)
        if streams.is_stream(request.node):
            raise OSError(errno.ESTALE, "a stream has only the attributes in its name")
        entry = await self._find_entry(*self._inodes.find(request.node))
        return fuse.pack_attributes(entry.attributes, entry.attributes_s)

    async def _read_link(self, request: FuseRequest) -> bytes:
        info, _ = await self._ask(*self._inodes.find(request.node))
        if not info.target:
            raise OSError(errno.EINVAL, "no link")
        return info.target.encode(errors="surrogateescape")

    # -- /dev of processes from other nodes ------------------------------------------------------

    def _is_own(self, home: int, path: str) -> bool:
        """Return whether this node supplies a name in the /dev of processes from `home`."""
        above, _, name = path.rpartition("/")
        if above == TERMINALS:
            return name == "ptmx" or terminal_node(name) == self._rpc.node
        return not above and path != TERMINALS and (home == self._rpc.node or path in OWN)

    def _home_entry(self, home: int, path: str, info: FileInfo) -> FuseEntry:
        """Return the entry for a remote file."""
        if not stat.S_ISDIR(info.mode):
            return self._entry(home, path, info)
        # A directory has only one name, so its number differs from the number under /devfs/nodeN.
        number = self._inodes.number_of(-home, path)
        attributes = Attributes(number, info.mode, 0, info.uid, info.gid, info.mtime_ns, links=2)
        # Each path walk checks the directory's mode, which must not need ssid for /dev/null.
        valid_s = LONG_S if info is _DIRECTORY else SHORT_S
        return FuseEntry(attributes, valid_s, valid_s)

    def _own_entry(self, home: int, path: str, status: os.stat_result) -> FuseEntry:
        number = self._inodes.number_of(-home, path)
        flags = uapi.FUSE_ATTR_COVERED | (uapi.FUSE_ATTR_TERMINAL if path == TTY else 0)
        attributes = Attributes(
            number,
            status.st_mode,
            status.st_size,
            status.st_uid,
            status.st_gid,
            flags=flags,
            rdev=encode_device(status.st_rdev),
            links=status.st_nlink,
        )
        return FuseEntry(attributes, LONG_S, LONG_S)

    async def _find_home_entry(self, home: int, path: str) -> FuseEntry:
        """Return the entry for a name in the /dev of processes from `home`."""
        if path in {"", TERMINALS}:
            return self._home_entry(home, path, _DIRECTORY)
        if self._is_own(home, path):
            status = await asyncio.to_thread((self._find_root() / path).lstat)
            return self._own_entry(home, path, status)
        node = home
        above, _, name = path.rpartition("/")
        if above == TERMINALS and not (node := terminal_node(name)):
            raise FileNotFoundError(errno.ENOENT, path)
        info, _ = await self._ask(node, path)
        return self._home_entry(node, path, info)

    async def _list_home(
        self, request: FuseRequest, home: int, path: str
    ) -> list[tuple[str, FuseEntry]]:
        def below(name: str) -> str:
            return f"{path}/{name}".lstrip("/")

        own = {}
        if path in {"", TERMINALS}:
            found = await asyncio.to_thread(_list_directory, self._find_root() / path)
            own = {
                name: self._own_entry(home, below(name), status)
                for name, status in found.items()
                if self._is_own(home, below(name))
            }
            if not path:
                own[TERMINALS] = self._home_entry(home, TERMINALS, _DIRECTORY)
        infos: list[FileInfo] = []
        if home != self._rpc.node:
            try:
                infos = await self._read_directory(request, home, path)
            except OSError:
                # The home node is lost; the local devices remain usable.
                if not own:
                    raise
        others = {
            info.name: self._home_entry(home, below(info.name), info)
            for info in infos
            if not self._is_own(home, below(info.name))
        }
        return sorted({**others, **own}.items())

    # -- directories -----------------------------------------------------------------------------

    async def _list(self, request: FuseRequest) -> bytes:
        if request.node == fuse.ROOT:
            nodes = sorted(self._rpc.alive)
            parts = [(f"node{node}", self._node_entry(node)) for node in nodes]
            return fuse.pack_listing(parts, request)
        node, above = self._inodes.find(request.node)
        if node < 0:
            return fuse.pack_listing(await self._list_home(request, -node, above), request)
        infos = await self._read_directory(request, node, above)
        parts = [
            (info.name, self._entry(node, f"{above}/{info.name}".lstrip("/"), info))
            for info in infos
        ]
        return fuse.pack_listing(parts, request)

    async def _read_directory(self, request: FuseRequest, node: int, path: str) -> list[FileInfo]:
        _, infos = await self._listings.find(request, lambda: self._ask(node, path, inside=True))
        return infos


def _list_directory(path: Path) -> dict[str, os.stat_result]:
    with os.scandir(path) as entries:
        found = {}
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                found[entry.name] = entry.stat(follow_symlinks=False)
        return found
