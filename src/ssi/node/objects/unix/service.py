# SPDX-License-Identifier: GPL-2.0-or-later
"""The service of ssid that connects clients to Unix sockets that are bound on other nodes.

The kernel asks ssid about a socket file on the root file system to which no local socket is bound.
The server's node connects to the server with the client's IDs, and the client gets a proxy socket
on its own node. From then on, the I/O proxies of the two nodes carry the bytes.
"""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import logging
import os
import secrets
import socket
from collections.abc import Awaitable
from typing import Annotated

from ssi.common import wire
from ssi.common.errors import NodeLost, ProtocolError, SsiError
from ssi.common.wire import Errno, Value
from ssi.node.base import faults, fuse
from ssi.node.base.caller import read_caller
from ssi.node.base.peer import Peer
from ssi.node.base.pids import any_pid
from ssi.node.base.processes import is_ending
from ssi.node.base.smallfiles import on_failure
from ssi.node.base.socketnames import MAX_INODE, SocketName
from ssi.node.base.socketnames import SIZE as NAME_SIZE
from ssi.node.base.waiting import by_own_thread, unless_failed, wait_until
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics import landing
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.landing import Address
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import AGAIN_S, FOREVER_S, Rpc
from ssi.node.cluster.state.objects import Home
from ssi.node.ioproxy.frames import ObjectKind
from ssi.node.ioproxy.ioproxy import IoProxy, ServedEnd
from ssi.node.objects.unix.bound import TCP_LISTEN, find_bound, is_log_of
from ssi.node.objects.unix.links import LinkSpec, Role, SocketLinks
from ssi.node.process.files.device import OPEN, Device

logger = logging.getLogger(__name__)

ID_BITS = 63

KINDS = (socket.SOCK_STREAM, socket.SOCK_DGRAM, socket.SOCK_SEQPACKET)


SocketType = Annotated[int, range(1, 17)]


class FindSocket(Request[Errno], kind="unix-find"):
    """Asks whether a node has a socket that accepts connections at a file; 0 if so."""

    inode: Annotated[int, range(1, MAX_INODE + 1)]
    kind: SocketType


class ConnectSocket(Request[Errno], kind="unix-connect"):
    """Connects to a node's socket, and waits as connect(2) does. A success sends Connected."""

    file: Annotated[bytes, range(65)]
    """The file's handle."""
    kind: SocketType
    nonblock: bool
    client: Peer
    name: SocketName


class Connected(wire.Record):
    """The server's IDs, and where its node awaits the data connection."""

    server: Peer
    landing: Address


class Sought(Value):
    """The kernel's request for a Unix socket that is not bound on this node."""

    number: int
    """The request's number."""
    thread: int
    """The calling thread."""
    inode: int
    file: bytes
    """The kernel's file handle of the socket's file."""
    kind: int
    """SOCK_STREAM and so on."""
    nonblock: bool
    own: SocketName
    """The name of the caller's own socket."""
    interrupted: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)
    """Set when the caller has received a signal."""


class UnixSockets:
    """Connects local clients to remote servers, and remote clients to local servers."""

    def __init__(
        self, cluster: Cluster, ics: Ics, io_proxy: IoProxy, rpc: Rpc, device: Device
    ) -> None:
        self._cluster = cluster
        self._ics = ics
        self._rpc = rpc
        self._device = device
        self._links = SocketLinks(io_proxy)
        self._sending: dict[tuple[bytes, Peer, SocketName], tuple[int, int]] = {}
        """The id and number of each datagram proxy socket, by file, sender and sender's name."""
        io_proxy.on_close[ObjectKind.SOCKET] = self._forget
        device.handlers[fuse.Op.FIND_SOCKET] = self._serve
        ics.serve(
            FindSocket.answered_by(self._answer_find),
            ConnectSocket.answered_by(self._answer_connect),
        )

    def _owner(self, node: int) -> int:
        """Return the I/O proxies' number for a node; raises NodeLost."""
        view = self._cluster.state.view
        if node not in view.alive:
            raise NodeLost(f"node{node} was lost")
        return Home(node, view.boot_of(node)).owner

    # -- for clients of this node ----------------------------------------------------------------

    async def _serve(self, request: fuse.FuseRequest) -> bytes:
        """Answer the kernel's request (image/kernel/patches/unix-elsewhere.patch)."""
        payload = request.payload
        flags, kind = OPEN.unpack_from(payload)
        file, own = payload[OPEN.size : -NAME_SIZE], SocketName.unpack(payload[-NAME_SIZE:])
        nonblock = bool(flags & os.O_NONBLOCK)
        sought = Sought(request.number, request.pid, request.node, file, kind, nonblock, own)
        self._device.on_interrupt[request.unique] = sought.interrupted.set
        return fuse.pack_open(await self._find(sought))

    async def _find(self, sought: Sought) -> int:
        """Return the number of the local proxy for a remote socket; raises OSError.

        As on one machine, a signal interrupts only the wait for space in the server's backlog.
        """
        try:
            at_once = dataclasses.replace(sought, nonblock=True)
            return await _interrupt(self._seek(at_once), _wait_killed(sought))
        except OSError as error:
            if error.errno != errno.EAGAIN or sought.nonblock:
                raise
        return await _interrupt(self._seek(sought), sought.interrupted.wait())

    async def _seek(self, sought: Sought) -> int:
        caller = read_caller(sought.thread)
        client = Peer(caller.pid, caller.uids[1], caller.gids[1], caller.groups)
        known = self._sending.get((sought.file, client, sought.own))
        if known and sought.kind == socket.SOCK_DGRAM:
            return known[1]
        while True:
            node = await self._find_node(sought)
            try:
                return await self._connect(node, sought, client)
            except Refused:
                raise
            except ProtocolError as error:
                # The node would give the same answer to a retry.
                logger.error("node%d: cannot connect to a Unix socket: %s", node, error)
                raise OSError(errno.EPROTO, os.strerror(errno.EPROTO)) from error
            except (SsiError, OSError) as error:
                # The node's ssid is away, or the node is dead and the socket is gone.
                logger.info("node%d: cannot connect to a Unix socket: %s; retrying", node, error)
                await asyncio.sleep(AGAIN_S)

    async def _find_node(self, sought: Sought) -> int:
        """Return the node on which the socket is bound; raises OSError."""
        # When syslogd has ended, as in a shutdown, each message of each node would ask all nodes.
        if sought.kind == socket.SOCK_DGRAM and await by_own_thread(
            lambda: is_log_of(self._rpc.node, sought.inode)
        ):
            raise Refused(errno.ECONNREFUSED)
        request = FindSocket(sought.inode, sought.kind)
        answers = await self._rpc.ask_all(self._rpc.others, request)
        errors = {error: node for node, error in answers.items()}
        if 0 in errors:
            return errors[0]
        error = next(iter(errors.keys() - {errno.ECONNREFUSED}), errno.ECONNREFUSED)
        raise OSError(error, os.strerror(error))

    async def _connect(self, node: int, sought: Sought, client: Peer) -> int:
        own, owner = self._rpc.node, self._owner(node)
        request = ConnectSocket(sought.file, sought.kind, sought.nonblock, client, sought.own)
        async with self._ics.call(node, request) as call:
            connected = await call.receive(Connected)
            if connected is None:
                refused = await call.answer()
                if refused == errno.EREMCHG:  # gates.patch
                    raise SsiError("the server is being migrated")
                if refused:
                    raise Refused(refused)
                raise NodeLost(f"node{node} has not connected")
            number = secrets.randbits(64)
            spec = LinkSpec(
                Role.LISTEN, sought.number, owner, sought.kind, connected.server, number
            )
            connecting = landing.connect(own, node, connected.landing)
            with await unless_failed(call.answer(), connecting) as line:
                # The proxy's wait for its client is limited, so the server's node answers first.
                await call.answer()
                try:
                    with any_pid(own, spec.peer.pid):
                        await self._links.listen(spec, client, line)
                except OSError as error:
                    raise Refused(error.errno or errno.EIO) from error
            faults.hit("unix-proxy")
            with on_failure(lambda: self._links.drop(spec)):
                if self._owner(node) != owner:
                    raise NodeLost(f"node{node} was lost")
        if sought.kind == socket.SOCK_DGRAM:
            self._finish_closed(client)
            self._sending[sought.file, client, sought.own] = sought.number, number
        return number

    def _finish_closed(self, client: Peer) -> None:
        """End the connections of a process's closed sockets, whose names are no longer bound."""
        for key, (known, _) in list(self._sending.items()):
            _, sender, name = key
            if sender == client and name.inode and find_bound(name.inode) is None:
                del self._sending[key]
                self._links.finish(known)

    def _forget(self, end: ServedEnd) -> None:
        for key, (known, _) in list(self._sending.items()):
            if known == end.number:
                del self._sending[key]

    # -- for clients of other nodes --------------------------------------------------------------

    async def _answer_find(self, request: FindSocket, _: Call) -> int:
        bound = find_bound(request.inode)
        if bound is None:
            return errno.ECONNREFUSED
        if bound.kind != request.kind:
            return errno.EPROTOTYPE
        if request.kind != socket.SOCK_DGRAM and bound.state != TCP_LISTEN:
            return errno.ECONNREFUSED
        return 0

    async def _answer_connect(self, request: ConnectSocket, call: Call) -> int:
        if request.kind not in KINDS:
            raise ProtocolError(f"a socket of kind {request.kind}")
        spec = LinkSpec(
            Role.CONNECT,
            secrets.randbits(ID_BITS),
            self._owner(call.node),
            request.kind,
            request.client,
            nonblock=request.nonblock,
            name=request.name,
        )
        try:
            with any_pid(self._rpc.node, spec.peer.pid):
                listening = await self._links.connect(spec, request.file)
        except OSError as error:
            return error.errno or errno.EIO
        try:
            with landing.Landing(self._rpc.node, call.node) as place:
                await call.send(Connected(listening, place.describe()))
                with await place.accept() as line:
                    self._links.carry(spec, line)
            if self._owner(call.node) != spec.owner:
                raise NodeLost(f"node{call.node} was lost")
        except BaseException as error:
            self._links.drop(spec)
            if isinstance(error, OSError):
                raise SsiError(f"no connection to node{call.node}: {error}") from error
            raise
        return 0


class Refused(OSError):
    """The error of the real connection, which ssid passes to the client."""

    def __init__(self, number: int) -> None:
        super().__init__(number, os.strerror(number))


async def _wait_killed(sought: Sought) -> None:
    await sought.interrupted.wait()
    # The kernel reports only a caller's first signal.
    await wait_until(lambda: is_ending(sought.thread), timeout_s=FOREVER_S, step_s=AGAIN_S)


async def _interrupt(seeking: Awaitable[int], signal: Awaitable[object]) -> int:
    """Return the result of `seeking`; raises InterruptedError if `signal` comes first."""
    result, interruption = asyncio.ensure_future(seeking), asyncio.ensure_future(signal)
    interruption.add_done_callback(lambda _: result.cancel())
    try:
        await asyncio.wait([result])
    finally:
        interruption.cancel()
    if result.cancelled():
        raise InterruptedError(errno.EINTR, os.strerror(errno.EINTR))
    return result.result()
