# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves a process tree's Unix sockets that are bound to files.

Each restored socket binds to its existing file (unix-rebind.patch).
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from ssi.common.wire import Natural, Record
from ssi.node.base import features
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.surviving import surviving
from ssi.node.migration.criu.images import edit
from ssi.node.objects.unix.bound import TCP_LISTEN
from ssi.node.objects.unix.peers import UnixSocketInfo, ask_unix
from ssi.node.process.files.descriptors import is_on_root
from ssi.node.process.files.device import duplicated, duplicated_socket
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy
from ssi.node.userland.rootfiles import identify, open_below

_SIOCUNIXFILE = 0x89E0
_CREDENTIALS = struct.Struct("=4xII")
_UNIX, _INODE, _FILE_PERMISSIONS, _DELETED = 16, 2, 13, 15
"""Fields of CRIU's images/fdinfo.proto and sk-unix.proto."""


class Server(Record):
    """A socket's file, and the IDs that its clients see."""

    identity: str
    uid: Natural
    gid: Natural
    inode: Natural
    """The inode of the dumped socket."""
    file_inode: Natural = 0
    path: str = ""


def _list_bound(pid: int, processes: ProcessSet) -> Iterator[tuple[int, int, UnixSocketInfo]]:
    for inode, (holder, fd) in processes.sockets.items():
        if holder == pid and (one := ask_unix(inode)).name:
            is_connection = one.kind != socket.SOCK_DGRAM and (one.peer or one.left)
            if not is_connection:
                yield inode, fd, one


@contextlib.contextmanager
def _linking_file(pid: int, fd: int) -> Iterator[str]:
    with duplicated(pid, fd) as mine, closing_fd(fcntl.ioctl(mine, _SIOCUNIXFILE)) as file:
        yield f"/proc/self/fd/{file}"


def _has_name(link: str, name: str, pid: int) -> bool:
    """Return whether a socket's file still has the name by which CRIU will look for it."""
    if not name.startswith("/"):
        return os.readlink(link).endswith(f"/{os.path.normpath(name)}")
    with (
        # The name may contain a link of /proc, as conmon's does.
        surviving("find a socket's file", errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EXDEV),
        closing_fd(os.open(f"/proc/{pid}/root", os.O_PATH | os.O_CLOEXEC)) as top,
        open_below(top, name, os.O_PATH | os.O_NOFOLLOW) as named,
    ):
        return os.readlink(f"/proc/self/fd/{named}") == os.readlink(link)
    return False


def _describe(pid: int, fd: int, node: int, one: UnixSocketInfo) -> Obstacle | None:
    if one.name.startswith("@"):
        reason = f"whose abstract name exists only on node{node}"
        return Obstacle(reason) if one.state == TCP_LISTEN else None
    if one.kind == socket.SOCK_DGRAM:
        return Obstacle("which would lose the datagrams that are sent during the migration")
    if not features.REBIND:
        return Obstacle("and this kernel lacks the feature 'rebind'")
    if one.state == TCP_LISTEN and one.unread:
        return Obstacle("with a connection that has not been accepted yet", Remedy.WAIT)
    with _linking_file(pid, fd) as link:
        is_there = is_on_root(os.readlink(link), Path(link).stat())
        is_there = is_there and _has_name(link, one.name, pid)
    reason = f"whose file has been removed or renamed, or is local to node{node}"
    return None if is_there else Obstacle(reason)


def find_obstacles(pid: int, node: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield the reasons why one member's bound sockets cannot migrate; raises OSError."""
    for _, fd, one in _list_bound(pid, processes):
        what = f"descriptor {fd} is the Unix socket {one.name}"
        if sharers := processes.find_sharers(pid, [fd])[fd]:
            yield Obstacle(f"{what}, which process {sharers[0][0]} also has open", Remedy.MOVE_TREE)
        elif obstacle := _describe(pid, fd, node, one):
            yield obstacle.after(f"{what},")


def read_all(processes: ProcessSet) -> Iterator[Server]:
    """Yield the servers of a frozen tree; raises OSError."""
    for pid in processes.pids:
        for inode, fd, one in _list_bound(pid, processes):
            if not one.name.startswith("@"):
                with _linking_file(pid, fd) as link, duplicated_socket(pid, fd) as mine:
                    ids = mine.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
                    uid, gid = _CREDENTIALS.unpack(ids)
                    file_inode = Path(link).stat().st_ino
                    yield Server(identify(link), uid, gid, inode, file_inode, os.readlink(link))


def protect_files(directory: Path, bound: Iterable[Server]) -> None:
    """Keep CRIU from acting on the names of sockets' files, as root; raises OSError.

    CRIU would set owner and mode, and for a removed file make directories and rename files.
    """
    inodes = {server.inode for server in bound}
    for entry in edit(directory, "files.img"):
        for details in entry.inner(_UNIX):
            if details.number(_INODE) in inodes and details.number(_DELETED):
                raise OSError(errno.ESTALE, "the file of a Unix socket has just been removed")
            details.drop(_FILE_PERMISSIONS)


def has_client(server: Server) -> bool:
    """Return whether a client has reached the frozen server, and would be lost with it."""
    return bool(ask_unix(server.inode).unread)
