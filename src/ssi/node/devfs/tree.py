# SPDX-License-Identifier: GPL-2.0-or-later
"""The contents of /devfs: a folder of devices for each node that is up.

Each node also has an unlisted folder, which is /dev for that node's processes that run here
(fuse-covered.patch). The folder shows the home's devices, except that this node supplies the
devices that are alike everywhere or belong to the running kernel. A terminal's number identifies
its node. On the home itself all devices are local.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import re
import stat
import time
from collections.abc import Callable
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError, TimedOut
from ssi.node.asking import Asking
from ssi.node.devfs import streams
from ssi.node.devfs.inodes import (
    HOME,
    TERMINALS,
    Inodes,
    Look,
    encode_device,
    terminal_node,
)  # fmt: skip
from ssi.node.devfs.own import QUESTION
from ssi.node.ics.ics import Ics
from ssi.node.proc import fuse
from ssi.node.proc.channel import answer_by
from ssi.node.proc.fuse import Attributes, Entry, Op, Request

SHORT_S = 1.0
"""How long the kernel caches an entry: the device's node looks the path up again on each open."""

WITHIN_S = 5.0
LISTED_S = 5.0
REMEMBERED = 32
FOLDER = stat.S_IFDIR | 0o755
NODE = re.compile(r"node([1-9]\d{0,3})")

LONG_S = 1e6
"""For files below the mount: the kernel looks them up itself, and notices their removal there."""

OWN = frozenset({
    "null", "zero", "full", "random", "urandom", "fd", "stdin", "stdout", "stderr", "tty", "ssi",
    "ptmx", "shm", "mqueue", "hugepages", "log", "fuse", "cuse", "net", "futexes", "notices",
})  # fmt: skip
"""The names that visitors get from the node on which they run."""

TTY = "tty"


_FOLDER = Look("", FOLDER, 0, 0, 0, 0, 2, 0)


class Tree:
    """Answers the kernel's requests."""

    def __init__(
        self, inodes: Inodes, asking: Asking, ics: Ics, find_root: Callable[[], Path]
    ) -> None:
        """`find_root` returns this node's /dev."""
        self._find_root = find_root
        self._inodes = inodes
        self._asking = asking
        self._ics = ics
        self._listed: dict[int, tuple[float, list[Look]]] = {}
        """The last listing of each folder, for a reader that continues the listing."""
        self.answer = answer_by({
            Op.LOOKUP: self._look_up, Op.GETATTR: self._stat, Op.READLINK: self._read_link,
            Op.READDIRPLUS: self._list,
        })  # fmt: skip

    # -- lookups ---------------------------------------------------------------------------------

    async def _ask(self, node: int, path: str, *, inside: bool = False) -> tuple[Look, list[Look]]:
        """Return the attributes and entries of a path on a node; raises OSError."""
        found = []
        body = {"path": path, "inside": inside}
        if not self._asking.is_alive(node):
            raise OSError(errno.ENOENT, f"node{node} is down")
        try:
            async with asyncio.timeout(WITHIN_S), self._ics.call(node, QUESTION, body) as stream:
                stream.finish()
                while part := await stream.receive():
                    found.append(Look.load(part))
                answer = await stream.answer()
        except (TimedOut, TimeoutError) as error:
            raise OSError(errno.ETIMEDOUT, "no answer") from error
        except SsiError as error:
            raise OSError(errno.EIO, str(error)) from error
        if number := wire.get_int(answer, "error_number", 0, 4095):
            raise OSError(number, os.strerror(number))
        return Look.load(wire.get_object(answer, "look")), found

    def _entry(self, node: int, path: str, look: Look) -> Entry:
        number = self._inodes.number_of(node, path)
        device = stat.S_ISCHR(look.mode) or stat.S_ISBLK(look.mode)
        attributes = Attributes(
            number, look.mode, look.size, look.uid, look.gid, look.mtime_ns,
            fuse.FOREIGN if device else 0, encode_device(look.rdev), look.links,
        )  # fmt: skip
        return Entry(attributes, SHORT_S, SHORT_S)

    def _node_entry(self, node: int) -> Entry:
        here = node == self._asking.node
        number = self._inodes.number_of(node, "")
        attributes = Attributes(number, FOLDER, flags=fuse.ELSEWHERE if here else 0, links=2)
        return Entry(attributes, SHORT_S, SHORT_S)

    async def _look_up(self, request: Request) -> bytes:
        name = request.name
        if request.node == fuse.ROOT and (match := HOME.fullmatch(name)):
            return self._home_entry(int(match[1]), "", _FOLDER).pack()
        if request.node == fuse.ROOT and (stream := streams.look_up(name)):
            return stream.pack()
        if request.node == fuse.ROOT:
            match = NODE.fullmatch(name)
            if not match or int(match[1]) not in self._asking.alive:
                raise FileNotFoundError(errno.ENOENT, name)
            return self._node_entry(int(match[1])).pack()
        node, above = self._inodes.find(request.node)
        path = f"{above}/{name}".lstrip("/")
        if node < 0:
            return (await self._look_at_home(-node, path)).pack()
        look, _ = await self._ask(node, path)
        return self._entry(node, path, look).pack()

    async def _stat(self, request: Request) -> bytes:
        if request.node == fuse.ROOT:
            links = 2 + len(self._asking.alive)
            return fuse.pack_attributes(Attributes(fuse.ROOT, FOLDER, links=links), SHORT_S)
        if streams.is_stream(request.node):
            raise OSError(errno.ESTALE, "a stream has only the attributes in its name")
        node, path = self._inodes.find(request.node)
        if node < 0:
            entry = await self._look_at_home(-node, path)
            return fuse.pack_attributes(entry.attributes, entry.attributes_s)
        if not path:
            return fuse.pack_attributes(self._node_entry(node).attributes, SHORT_S)
        look, _ = await self._ask(node, path)
        return fuse.pack_attributes(self._entry(node, path, look).attributes, SHORT_S)

    async def _read_link(self, request: Request) -> bytes:
        look, _ = await self._ask(*self._inodes.find(request.node))
        if not look.target:
            raise OSError(errno.EINVAL, "no link")
        return look.target.encode(errors="surrogateescape")

    # -- /dev of visitors ------------------------------------------------------------------------

    def _is_own(self, home: int, path: str) -> bool:
        """Tell whether this node supplies a name in the /dev of visitors from `home`."""
        above, _, name = path.rpartition("/")
        if above == TERMINALS:
            return name == "ptmx" or terminal_node(name) == self._asking.node
        return not above and path != TERMINALS and (home == self._asking.node or path in OWN)

    def _home_entry(self, home: int, path: str, look: Look) -> Entry:
        """Return the entry for a foreign file."""
        if not stat.S_ISDIR(look.mode):
            return self._entry(home, path, look)
        # A folder has only one name, so its number differs from the number under /devfs/nodeN.
        number = self._inodes.number_of(-home, path)
        attributes = Attributes(number, look.mode, 0, look.uid, look.gid, look.mtime_ns, links=2)
        # Each path walk checks the folder's mode, which must not need ssid for /dev/null.
        valid_s = LONG_S if look is _FOLDER else SHORT_S
        return Entry(attributes, valid_s, valid_s)

    def _own_entry(self, home: int, path: str, status: os.stat_result) -> Entry:
        number = self._inodes.number_of(-home, path)
        flags = fuse.COVERED | (fuse.TERMINAL if path == TTY else 0)
        attributes = Attributes(
            number, status.st_mode, status.st_size, status.st_uid, status.st_gid, flags=flags,
            rdev=encode_device(status.st_rdev), links=status.st_nlink,
        )  # fmt: skip
        return Entry(attributes, LONG_S, LONG_S)

    async def _look_at_home(self, home: int, path: str) -> Entry:
        """Return the entry for a name in the /dev of visitors from `home`."""
        if path in {"", TERMINALS}:
            return self._home_entry(home, path, _FOLDER)
        if self._is_own(home, path):
            status = await asyncio.to_thread((self._find_root() / path).lstat)
            return self._own_entry(home, path, status)
        node = home
        above, _, name = path.rpartition("/")
        if above == TERMINALS and not (node := terminal_node(name)):
            raise FileNotFoundError(errno.ENOENT, path)
        look, _ = await self._ask(node, path)
        return self._home_entry(node, path, look)

    async def _list_home(self, request: Request, home: int, path: str) -> list[tuple[str, Entry]]:
        def below(name: str) -> str:
            return f"{path}/{name}".lstrip("/")

        own = {}
        if path in {"", TERMINALS}:
            found = await asyncio.to_thread(_list_folder, self._find_root() / path)
            own = {
                name: self._own_entry(home, below(name), status)
                for name, status in found.items() if self._is_own(home, below(name))
            }  # fmt: skip
            if not path:
                own[TERMINALS] = self._home_entry(home, TERMINALS, _FOLDER)
        looks: list[Look] = []
        if home != self._asking.node:
            try:
                looks = await self._read_folder(
                    request.node, home, path, fresh=not request.reading[1]
                )
            except OSError:
                # The home is lost; the local devices remain usable.
                if not own:
                    raise
        others = {
            look.name: self._home_entry(home, below(look.name), look)
            for look in looks if not self._is_own(home, below(look.name))
        }  # fmt: skip
        return sorted({**others, **own}.items())

    # -- folders ---------------------------------------------------------------------------------

    async def _list(self, request: Request) -> bytes:
        if request.node == fuse.ROOT:
            nodes = sorted(self._asking.alive)
            parts = [(f"node{node}", self._node_entry(node)) for node in nodes]
            return fuse.pack_listing(parts, request)
        node, above = self._inodes.find(request.node)
        if node < 0:
            return fuse.pack_listing(await self._list_home(request, -node, above), request)
        looks = await self._read_folder(request.node, node, above, fresh=not request.reading[1])
        parts = [
            (look.name, self._entry(node, f"{above}/{look.name}".lstrip("/"), look))
            for look in looks
        ]
        return fuse.pack_listing(parts, request)

    async def _read_folder(self, number: int, node: int, path: str, *, fresh: bool) -> list[Look]:
        known = self._listed.get(number)
        if known and not fresh and time.monotonic() - known[0] < LISTED_S:
            return known[1]
        _, looks = await self._ask(node, path, inside=True)
        self._listed[number] = time.monotonic(), looks
        while len(self._listed) > REMEMBERED:
            self._listed.pop(next(iter(self._listed)))
        return looks


def _list_folder(path: Path) -> dict[str, os.stat_result]:
    with os.scandir(path) as entries:
        found = {}
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                found[entry.name] = entry.stat(follow_symlinks=False)
        return found
