# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects sockets whose type, name or peer prevents a migration or a checkpoint."""

from __future__ import annotations

import os
import socket
from collections.abc import Collection
from pathlib import Path

from ssi.node.base.caller import read_caller
from ssi.node.base.capabilities import Capability
from ssi.node.base.pids import origin_of
from ssi.node.base.processes import list_pids
from ssi.node.base.smallfiles import read_text
from ssi.node.migration.tree import syslog
from ssi.node.objects.unix.bound import TCP_LISTEN
from ssi.node.objects.unix.peers import UnixSocketInfo, ask_unix, find_clients
from ssi.node.process.files.descriptors import list_open
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

NETWORK = Path("/proc/net")
"""The tables of ssid's network namespace, which the user environment shares."""

_TABLES = {"TCP": "tcp", "TCPv6": "tcp6", "UDP": "udp", "UDPv6": "udp6"}


def find_obstacle(
    path: Path, inode: int, processes: ProcessSet, *, to_leave: bool
) -> Obstacle | None:
    """Return why the socket with `inode` at `path` cannot migrate, if it cannot.

    `to_leave` is false for a checkpoint. Raises OSError.
    """
    protocol = os.getxattr(path, "system.sockprotoname").rstrip(b"\0").decode()
    if protocol in _TABLES:
        # ssi.node.objects.connections checks these sockets for a migration.
        what = "" if to_leave else _describe_inet(protocol, inode)
        return Obstacle(what) if what else None
    if protocol.startswith("UNIX"):
        return _describe_unix(inode, processes, to_leave=to_leave) or _describe_file(
            inode, processes
        )
    return Obstacle(f"a {protocol.lower()} socket", Remedy.AWAIT_CLOSE)


def _describe_inet(protocol: str, inode: int) -> str:
    for line in read_text(NETWORK / _TABLES[protocol]).splitlines()[1:]:
        fields = line.split()
        if int(fields[9]) != inode:
            continue
        local, remote = (int(address.rpartition(":")[2], 16) for address in fields[1:3])
        name = protocol.removesuffix("v6")
        if int(fields[3], 16) == TCP_LISTEN and name == "TCP":
            return f"a TCP socket that listens on port {local}"
        if remote:
            return f"a {name} socket from port {local} to port {remote}"
        return f"a {name} socket on port {local}"
    return ""  # neither bound nor connected


def _describe_unix(inode: int, processes: ProcessSet, *, to_leave: bool) -> Obstacle | None:
    socket_, own = ask_unix(inode), processes.sockets
    if socket_.state == TCP_LISTEN:
        is_recreated = processes.scope.has_shared_objects
        return None if is_recreated else Obstacle("a listening Unix socket (try `--tree`)")
    is_server = socket_.name and socket_.kind == socket.SOCK_DGRAM
    if to_leave and is_server and (clients := find_clients(inode) - set(own)):
        what = f"the Unix socket {socket_.name}, to which {name_owner(clients)} is connected"
        return Obstacle(what, Remedy.DISCONNECT)
    if not socket_.is_half(own) or syslog.is_client(inode, processes):
        return None
    return _describe_half(socket_, processes, to_leave=to_leave)


def _describe_file(inode: int, processes: ProcessSet) -> Obstacle | None:
    """Except in a tree, CRIU recreates a socket's file as root, wherever its name then points."""
    name = "" if processes.scope.has_shared_objects else ask_unix(inode).name
    if not name or name.startswith("@"):
        return None
    process = read_caller(processes.first)
    if any(process.uids):
        return Obstacle(
            f"a Unix socket bound to the file {name}, and the process does not run as root (try "
            "`--tree`)"
        )
    if not process.has(Capability.DAC_OVERRIDE):
        return Obstacle(
            f"a Unix socket bound to the file {name}, and the process lacks CAP_DAC_OVERRIDE (try "
            "`--tree`)"
        )
    return None


def _describe_half(
    socket_: UnixSocketInfo, processes: ProcessSet, *, to_leave: bool
) -> Obstacle | None:
    name = socket_.name or ask_unix(socket_.peer).name
    if processes.scope.has_descendants and socket_.peer and (name or not to_leave):
        what = f"the Unix socket {name}" if name else "a Unix socket"
        return Obstacle(f"{what}, connected to {name_owner([socket_.peer])}", Remedy.DISCONNECT)
    if not to_leave:
        # If the other end is gone, only the way in which the socket reports that is lost.
        what = "a Unix socket connected to another process (try `--tree` on a common ancestor)"
        return Obstacle(what) if socket_.peer or socket_.unread else None
    if name:
        return Obstacle(
            f"a Unix socket connected through the name {name} (try `--tree` on a common ancestor)"
        )
    return None


def name_owner(inodes: Collection[int]) -> str:
    """Return, in words, a process that has one of these sockets."""
    wanted = {f"socket:[{inode}]" for inode in inodes}
    for pid in sorted(list_pids(), reverse=True):
        # The program that connects for a process of another node runs in the ramdisk.
        if origin_of(pid) and any(name in wanted for _, name in list_open(pid)):
            return f"process {pid}"
    return "a process on another node"
