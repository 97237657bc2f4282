# SPDX-License-Identifier: GPL-2.0-or-later
"""Migrates a process's connections, so that their other ends notice only a pause.

The source node holds the process's packets from the moment the process is frozen. The target node
holds them too, until the process resumes. The sockets left on the source are closed silently.

A cluster address can reach any node, so ssid only tells the director a connection's new node. A
connection that uses a node's own address, 127.0.0.1 or ::1 is forwarded by that node, which is
called the connection's home node (`Connection.home`).
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import ipaddress
import logging
import math
import struct
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterator,
    Mapping,
    Sequence,
)

from ssi.common.addresses import LOOPBACKS, is_ipv6, pack
from ssi.common.errors import NodeLost, SsiError
from ssi.common.nodes import NodeNumber
from ssi.node.base import features
from ssi.node.base.settings import Settings
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import time_limit, wait_until
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.listeners import Port, Protocol
from ssi.node.objects.connections import clients, moving, sockets
from ssi.node.objects.connections.buffer import PacketBuffer
from ssi.node.objects.connections.connection import NUMBERS, Connection, find_node, is_within
from ssi.node.objects.connections.leftovers import Leftovers
from ssi.node.objects.connections.moving import NONE, Moving
from ssi.node.objects.connections.packets import Packets
from ssi.node.objects.connections.routing import HELD, HERE, LOST, mark_of, node_of
from ssi.node.objects.connections.rules import Map, name_port
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

logger = logging.getLogger(__name__)

ACCEPTED_S = 4.0
"""How long a process that is about to migrate may take to accept a pending connection. TCP repeats
a lost step of the handshake after one second, and again after two more."""

READ_S = 1.0
"""How long a process that is about to migrate may take to read its datagrams."""

LATE_MS = 10_000
"""How long packets that were in transit are still forwarded."""

DIRECTORS = 3
"""How many directors ssid tries to notify, if each is lost before it answers."""

TAKES_OVER_S = 10.0


class RouteAtHome(Request[None], kind="connections-lead"):
    """Asks the home node of connections to route their packets to `node`."""

    connections: Sequence[Connection]
    node: NodeNumber


class RouteAtDirector(RouteAtHome, kind="address-lead"):
    """Asks the director to route the packets of connections with a cluster address to `node`."""


class MovePorts(Request[None], kind="address-listens"):
    """Asks the director to route ports to `node` instead of `former`."""

    ports: Sequence[Port]
    node: NodeNumber
    former: NodeNumber


class WaitOpened(Request[None], kind="connections-opened"):
    """Asks a migration's source node to answer once it has released the waiting clients."""

    move: str


@contextlib.asynccontextmanager
async def _surviving() -> AsyncIterator[None]:
    """Log an OSError, so that a migration continues even if its connections cannot follow."""
    try:
        yield
    except OSError:
        logger.exception("cannot migrate the connections of a process")


class Connections:
    """Holds and redirects the connections of processes that leave this node or arrive here."""

    def __init__(self, settings: Settings, cluster: Cluster, rpc: Rpc, ics: Ics) -> None:
        self._cluster = cluster
        self._rpc = rpc
        self._node = rpc.node
        self._packets = Packets(settings.interface)
        self._buffer = PacketBuffer()
        self._opening = asyncio.Lock()
        """Lets ssid change the ports of only one process at a time."""
        self._arrivals = Tasks()
        """The tasks that wait for source nodes which still route an arrived process's ports."""
        self.leftovers = Leftovers(self._packets, cluster, rpc, ics)
        self.on_listening: Callable[[], None] = lambda: None
        """Called when a listening process has arrived or left, or its migration has failed."""
        self.report_ports: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        """Returns when all nodes know this node's ports, and which of them are leaving."""
        ics.serve(
            RouteAtHome.answered_by(self._answer_route),
            WaitOpened.answered_by(self._answer_opened),
            clients.AddClients.answered_by(self._answer_clients),
            clients.MoveClients.answered_by(self._answer_moved),
        )

    # -- the sockets of a process ----------------------------------------------------------------

    def find_obstacles(self, pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
        """Yield the reasons why a process's sockets prevent its migration; raises OSError."""
        its = sockets.list_of(pid)
        for fd, one in its.items():
            if what := self._describe_obstacle(one):
                yield what.after(f"descriptor {fd} is")
        for fd, others in processes.find_sharers(pid, its).items():
            if users := sorted({other for other, _ in others}):
                name = its[fd].protocol.upper()
                more = f" and {len(users) - 1} more also have" if len(users) > 1 else " also has"
                yield Obstacle(
                    f"descriptor {fd} is a {name} socket that process {users[0]}{more} open (try "
                    "`--tree` on a common ancestor)"
                )

    def has_any(self, pid: int) -> bool:
        """Return whether a process has a connected or listening TCP or UDP socket."""
        return bool(sockets.list_of(pid))

    def list_homed(self, pids: Sequence[int]) -> list[Connection]:
        """Return the processes' connections that this node would forward after a migration."""
        return [one for one in self._connect(sockets.list_of_all(pids)) if one.home == self._node]

    def _is_shared(self, address: str) -> bool:
        return self._cluster.state.addresses.has(address)

    def _describe_obstacle(self, one: sockets.Socket) -> Obstacle | None:
        name, own = one.protocol.upper(), f"{one.own}, an address of node{self._node}"
        if one.listens:
            everywhere = {"0.0.0.0", "::", *(LOOPBACKS if features.LOCALHOST else ())}
            if one.own in everywhere or self._is_shared(one.own):
                return None
            verb = "that listens on" if one.protocol is Protocol.TCP else "on"
            return Obstacle(f"a {name} socket {verb} port {one.own_port} of {own}", Remedy.REBIND)
        if not one.other_port:
            return None
        if is_ipv6(one.other) and ipaddress.ip_address(one.other).is_link_local:
            return Obstacle(
                f"a {name} socket connected to {one.other}, a link-local address", Remedy.DISCONNECT
            )
        if self._find_home(one.own) is None:
            return Obstacle(f"a {name} socket connected from {own}", Remedy.DISCONNECT)
        return None

    def _find_home(self, address: str) -> int | None:
        """Return the node that receives an address's packets: 0 for any node, None if unknown."""
        if self._is_shared(address):
            return 0
        is_own = ipaddress.ip_address(address).is_loopback
        return find_node(address) or (self._node if is_own else None)

    def _follows_table(self, one: sockets.Socket) -> bool:
        """Return whether a socket is a UDP client of localhost, which works on any node."""
        if one.protocol is not Protocol.UDP or one.other not in LOOPBACKS or not features.LOCALHOST:
            return False
        state = self._cluster.state
        servers = state.listeners.find_nodes(state.view, one.other)
        return Port(one.protocol, one.other_port) in servers

    def _connect(self, its: Collection[sockets.Socket]) -> Iterator[Connection]:
        """Yield the connection of each connected socket."""
        routed = self._packets.read(Map.GOING) if its else {}
        for one in its:
            home = self._find_home(one.own)
            if one.other_port and home is not None and not self._follows_table(one):
                found = Connection(*one.ends, one.protocol, home)
                # A connection over 127.0.0.1 may have migrated here from another node.
                node = node_of(routed.get(found.going, 0))
                yield dataclasses.replace(found, home=node) if node else found

    # -- on the source ---------------------------------------------------------------------------

    async def close(self, move: str, pids: Sequence[int]) -> int:
        """Hold back new connections to a process; return the number not accepted in time."""
        its = sockets.list_of_all(pids)
        ports = sorted({one.port for one in its if one.listens})
        if not ports:
            return 0
        # If two sources ran at the same time, each could mistake the other for the new listener.
        await self._arrivals.wait()
        Moving(ports=ports, pids=pids).save(move)
        # Clients of localhost wait in their kernels: a held SYN would be for the wrong node.
        await self.report_ports()
        async with self._opening:
            self._change({Map.BEGINNING: _mark_ports(ports, HELD)})

        def count() -> int:
            return _count_waiting(pids, ports, Protocol.TCP)

        async def recount() -> int:
            if count():  # a held reset may end a handshake
                await self._buffer.release()
            return count()

        await wait_until(lambda: not _count_waiting(pids, ports, *Protocol), timeout_s=READ_S)
        before = math.inf
        # A busy server gets more time for as long as its queue shrinks.
        while 0 < (waiting := await recount()) < before:
            await wait_until(lambda: not count(), timeout_s=ACCEPTED_S)
            before = waiting
        return waiting

    async def count_unaccepted(self, pids: Sequence[int]) -> int:
        """Return how many connections `close` would report, without holding any back."""
        ports = {one.port for one in sockets.list_of_all(pids) if one.listens}
        waiting = _count_waiting(pids, ports, Protocol.TCP)

        def has_accepted() -> bool:
            return _count_waiting(pids, ports, Protocol.TCP) < waiting

        return 0 if not waiting or await wait_until(has_accepted, timeout_s=ACCEPTED_S) else waiting

    def hold(self, move: str, pids: Sequence[int]) -> None:
        """Hold the packets to and from a frozen process; raises OSError.

        If the process exits now, its peers may be told only if it runs on no other node.
        """
        its = sockets.list_of_all(pids)
        ports = sorted({one.port for one in its if one.listens})
        if ports != list(self.list_of(move).ports):
            raise OSError(errno.EAGAIN, "the process has just opened or closed a port")
        if _count_waiting(pids, ports, Protocol.TCP):
            raise OSError(errno.EAGAIN, "the process has not accepted some of them yet")
        connections = list(self._connect(its))
        askers = [Connection(*one.ends, one.protocol, 0) for one in its if self._follows_table(one)]
        if connections or ports or askers:
            Moving(connections, ports, pids, askers=askers).save(move)
        self._hold_packets(connections)

    def list_of(self, move: str) -> Moving:
        """Return the connections and ports of a leaving process."""
        return moving.find(move) or NONE

    @_surviving()
    async def follow(self, move: str, target: int) -> None:
        """Route the connections to the process's new node, and remove their sockets here."""
        its = moving.find(move)
        if its is None:
            return
        sockets.end(its.connections)
        await self._notify_homes(its, target)
        self._forward(its, target)
        await self._buffer.release()
        await self._pass_clients(its, target)
        if its.ports:
            Moving(ports=its.ports).save(move)
        else:
            moving.forget(move)

    @_surviving()
    async def open_ports(self, move: str, target: int) -> None:
        """Release the clients that began to connect while the process was migrating away."""
        its = moving.find(move)
        if its is None:
            return
        async with self._opening:
            self.on_listening()
            director = await self._notify_director(MovePorts(its.ports, target, self._node))
            mark = mark_of(director) if director != self._node else None
            self._change({Map.BEGINNING: _mark_ports(its.ports, mark)})
            await self._buffer.release()
            self._change({Map.BEGINNING: _mark_ports(its.ports, None)})
            moving.forget(move)
            self.on_listening()

    @_surviving()
    async def stay(self, move: str) -> None:
        """Undo the changes for a failed migration, because the process resumes here."""
        its = moving.find(move)
        if its is None:
            return
        try:
            for pid in its.pids:
                sockets.resume(pid)
            self._change({Map.BEGINNING: _mark_ports(its.ports, None)})
            self._open(its)
        finally:
            await self._end(move)
            self.on_listening()

    # -- on the target ---------------------------------------------------------------------------

    def expect(self, move: str, its: Moving, source: int) -> None:
        """Hold the packets to and from a process that is restored here; raises OSError."""
        if its == NONE:
            return
        dataclasses.replace(its, source=source).save(move)
        self._hold_packets(its.connections)

    def list_moving(self, sources: Collection[int] | None = None) -> set[bytes]:
        """Return the other ends and own ports of moving connections: all, or from these nodes."""
        return {
            pack(one.other) + struct.pack(">HH", one.other_port, one.own_port)
            for its in moving.list_all()
            if sources is None or its.source in sources
            for one in its.connections
        }

    @_surviving()
    async def begin(self, move: str) -> None:
        """Release the packets of a process that has arrived and resumes here."""
        its = moving.find(move)
        if its is None:
            return
        try:
            if not self._rpc.is_alive(its.source):
                await self._notify_homes(its, self._node)
            self._open(its)
        finally:
            # The next ssid would mistake a remaining record for a failed migration.
            await self._end(move)
        if its.ports:
            self.on_listening()
            self._arrivals.spawn(self._wait_opened(move, its.source))

    async def _wait_opened(self, move: str, source: int) -> None:
        try:
            await self._rpc.ask(source, WaitOpened(move))
        except SsiError as error:
            logger.warning(
                "node%d may still queue the clients of a migrated server: %s", source, error
            )

    @_surviving()
    async def refuse(self, move: str) -> None:
        """Remove the connections of a discarded copy: the process stays on the source node."""
        its = moving.find(move)
        if its is None:
            return
        sockets.end(its.connections)
        self._forward(its, its.source)
        await self._end(move)

    # -- home nodes and the director -------------------------------------------------------------

    async def _notify_homes(self, its: Moving, target: int) -> None:
        """Tell the director and the connections' home nodes that the process is on `target`."""
        for home in {one.home for one in its.connections} - {self._node, target}:
            if not home:
                await self._notify_director(RouteAtDirector(its.list_of(home), target))
                continue
            try:
                await self._rpc.ask(home, RouteAtHome(its.list_of(home), target))
            except SsiError as error:
                logger.warning(
                    "node%d cannot forward the connections of a migrated process: %s", home, error
                )

    async def _pass_clients(self, its: Moving, target: int) -> None:
        """Send a UDP server's clients to the target, and a UDP client's new node to its servers."""
        if ports := {one.number for one in its.ports if one.protocol is Protocol.UDP}:
            known = clients.list_of(ports, self._node)
            for at in range(0, len(known), clients.MAX_CLIENTS):
                part = known[at : at + clients.MAX_CLIENTS]
                await self._rpc.ask_all([target], clients.AddClients(part))
        servers = {node for one in its.askers for node in self._find_servers(one)}
        own_ports = [one.own_port for one in its.askers]
        await self._rpc.ask_all(servers, clients.MoveClients(own_ports, target))

    def _find_servers(self, asker: Connection) -> Collection[int]:
        """Return the nodes that may answer a client; a server that is leaving may go to any."""
        state, port = self._cluster.state, Port(asker.protocol, asker.other_port)
        if any(port in one.leaving for one in state.listeners.list_living(state.view)):
            return state.view.members
        return state.listeners.find_nodes(state.view, asker.other).get(port, ())

    async def _answer_moved(self, request: clients.MoveClients, call: Call) -> None:
        clients.move(request.ports, call.node, request.target)

    async def _answer_clients(self, request: clients.AddClients, _: Call) -> None:
        clients.add(request.clients)

    async def _notify_director(self, request: Request[None]) -> int:
        """Send a request to the director; return the director's node number."""
        director = self._node
        for _ in range(DIRECTORS):
            try:
                director = await self._find_director()
                await self._rpc.ask(director, request)
            except NodeLost:
                continue  # another director takes over
            except (SsiError, TimeoutError) as error:
                logger.warning(
                    "the director cannot forward the connections of a migrated process: %s", error
                )
            break
        return director

    async def _find_director(self) -> int:
        """Return the node that receives the cluster addresses' packets; raises TimeoutError."""
        cluster = self._cluster
        async with time_limit(TAKES_OVER_S, "no node took over the cluster addresses"):
            await cluster.changes.wait_for(lambda: cluster.state.view.init_node is not None)
        return cluster.state.view.init_node or self._node

    async def _answer_route(self, request: RouteAtHome, _: Call) -> None:
        mark = mark_of(request.node)
        self._change({Map.COMING: {one.coming: mark for one in request.connections}})

    async def _answer_opened(self, request: WaitOpened, _: Call) -> None:
        move = request.move
        if not await wait_until(lambda: move not in moving.list_moves(), timeout_s=TAKES_OVER_S):
            raise SsiError(f"the director has not answered for {TAKES_OVER_S:.0f} s")

    # -- packets ---------------------------------------------------------------------------------

    def _hold_packets(self, connections: Collection[Connection]) -> None:
        """Hold the packets of both directions."""
        self._change(
            {
                Map.COMING: {one.coming: HELD for one in connections},
                # On the director IPVS would pass a held packet on, and note a FIN or a reset.
                Map.GOING: {
                    one.going: LOST if self._is_shared(one.other) else HELD for one in connections
                },
                # The process may have left this node a moment ago.
                Map.AGAIN: {one.going: None for one in connections},
            }
        )

    def _open(self, its: Moving) -> None:
        """Let a process of this node send and receive again."""
        coming: dict[bytes, int | None] = {one.coming: None for one in its.connections}
        going: dict[bytes, int | None] = {one.going: None for one in its.connections}
        for one in its.list_foreign(self._node):
            coming[one.coming] = HERE
            going[one.going] = None if is_within(one.other) else mark_of(one.home)
        self._change({Map.COMING: coming, Map.GOING: going})

    def _forward(self, its: Moving, node: int) -> None:
        """Forward a process's packets to `node`, and drop the last packets of its sockets here.

        Only the home node of a connection forwards permanently. On the director IPVS forwards the
        cluster's TCP connections: IPVS must see their ends, and the next client of a port.
        """
        directs = self._cluster.state.view.init_node == self._node
        late = {
            one.coming: None if directs and one.is_balanced else mark_of(node)
            for one in its.connections
            if one.home != self._node
        }
        lost = {one.going: LOST for one in its.connections}
        self._change({Map.COMING: late, Map.AGAIN: lost}, lasts_ms=LATE_MS)
        self._change(
            {
                Map.COMING: {one.coming: mark_of(node) for one in its.list_of(self._node)},
                Map.GOING: {one.going: None for one in its.connections},
            }
        )

    def _change(
        self, marks: Mapping[Map, Mapping[bytes, int | None]], *, lasts_ms: int = 0
    ) -> None:
        if any(marks.values()):
            self._buffer.open()
            self._packets.change(marks, lasts_ms=lasts_ms)

    # -- migrations ------------------------------------------------------------------------------

    async def _end(self, move: str) -> None:
        await self._buffer.release()
        moving.forget(move)

    async def settle_others(self, moves: Collection[str]) -> None:
        """Undo the changes that an earlier ssid made for all migrations except `moves`."""
        for move in set(moving.list_moves()) - set(moves):
            its = moving.find(move)
            await (self.refuse(move) if its and its.source else self.stay(move))


def _mark_ports(ports: Collection[Port], mark: int | None) -> dict[bytes, int | None]:
    return {name_port(NUMBERS[port.protocol], port.number): mark for port in ports}


def _count_waiting(pids: Sequence[int], ports: Collection[Port], *protocols: Protocol) -> int:
    """Count the connections and data on a process's ports that are not accepted or read yet."""
    if not ports:
        return 0
    beginning = sum(one.begins and one.port in ports for _, one in sockets.list_all())
    return beginning + sum(
        one.unread for one in sockets.list_of_all(pids) if one.listens and one.protocol in protocols
    )
