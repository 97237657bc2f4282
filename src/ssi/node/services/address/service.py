# SPDX-License-Identifier: GPL-2.0-or-later
"""The service that reports this node's listening ports and maintains the cluster addresses.

The init node is the director. All nodes have the same IPVS table, and a new director asks all nodes
for their connections, so existing connections survive a failover.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence

from ssi.common.addresses import LOOPBACKS, is_ipv6, pack
from ssi.common.errors import SsiError, TimedOut
from ssi.common.hostmessages import Director
from ssi.common.nodes import FEW, NodeNumber
from ssi.node.base import features
from ssi.node.base.controlchannel import ControlChannel
from ssi.node.base.health import auto_restart
from ssi.node.base.idle import IDLE_MODE, SLOWER
from ssi.node.base.settings import Settings
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.addresses import Listed
from ssi.node.cluster.state.listeners import (
    PORTS_PER_PATH,
    Listen,
    Listening,
    Port,
    Ports,
    Protocol,
    share_ports,
)
from ssi.node.cluster.state.state import State
from ssi.node.objects.connections import moving, sockets
from ssi.node.objects.connections.connections import Connections, MovePorts, RouteAtDirector
from ssi.node.objects.unix.bound import list_in_run
from ssi.node.services.address.conf import follow_conf
from ssi.node.services.address.hosts import keep_name
from ssi.node.services.address.interface import add_routes, find_places, prepare
from ssi.node.services.address.ipvs import LASTS_S, Ipvs
from ssi.node.services.address.localhost import Balanced, Localhost, News
from ssi.node.services.address.misses import Misses
from ssi.node.services.address.named import find_named
from ssi.node.services.address.ports import (
    PORTS,
    find_fleeting,
    find_ports,
    list_connections,
    merge_ports,
    select_new,
)
from ssi.node.services.address.served import Served
from ssi.node.services.leveller.choice import Load

logger = logging.getLogger(__name__)

POLL_S = 1.0
"""ssid finds a listener within this time if the kernel does not report it."""

REPORT_S = 5.0
"""The longest time for which a new or migrating server waits until all nodes know about it."""

RENEW_S = 40.0
"""The interval at which a node renews its half-closed connections, which IPVS keeps for 120 s."""

WEIGH_S = 5.0
"""The interval at which ssid reads the nodes' loads."""

ANSWER_S = 15.0
"""A node that takes longer to answer loses its connections. No client can connect meanwhile."""

LISTENS_S = 5.0
"""The longest time for which a migrated server's new client waits until all nodes know its node."""

MOST = 10_000
"""The maximum number of connections reported to a new director; they must fit one message."""

ListLoads = Callable[[], Mapping[int, Load]]


class ListConnections(Request[bytes], kind="address-connections"):
    """Asks for a node's TCP connections at a cluster address, packed (ports.PORTS)."""

    address: str
    living: Sequence[NodeNumber]
    """A process that is still arriving from one of these nodes does not count."""


class RenewConnections(Request[None], kind="address-renew"):
    """Asks the director to restart the timeouts of connections, so that IPVS keeps idle ones."""

    address: str
    connections: bytes
    node: NodeNumber
    half_closed: bool


class Balance(Request[None], kind="address-balance"):
    """Asks the director to update IPVS from its current state, and to answer afterwards."""


def _split(packed: bytes, address: str) -> list[bytes]:
    """Split a sequence of packed connections at `address` into single connections."""
    size = len(pack(address)) + PORTS.size
    return [packed[start : start + size] for start in range(0, len(packed) - size + 1, size)]


class ClusterAddress:
    """Serves the cluster's addresses on this node."""

    def __init__(
        self,
        settings: Settings,
        cluster: Cluster,
        ics: Ics,
        host: ControlChannel,
        list_loads: ListLoads,
        connections: Connections,
    ) -> None:
        self._initial = settings.addresses
        self._interface = settings.interface
        self._cluster = cluster
        self._host = host
        self._list_loads = list_loads
        self._served: dict[str, Served] = {}
        self._failures: dict[str, str] = {}
        """The last logged failure of each address."""
        self._rpc = Rpc(cluster, ics)
        self._poll_now = asyncio.Event()
        self._routing = asyncio.Lock()
        """Serialises changes of routes.

        A new director's list of connections may predate a migration, and balancing must not remove
        a node while a connection is being routed there.
        """
        self._connections = connections
        self._paths: Sequence[str] = ()
        self._proposed: Listening | None = None
        self._excess = 0, 0
        """How many ports, and sockets in /run, the last report has left out."""
        self._releases = Tasks()
        self._scanned: Ports = {}
        self._balanced: Balanced = {}
        self._localhost: Localhost | None = None
        self._may_have_table = cluster.has_predecessor and bool(features.LOCALHOST)
        self._has_no_old_table = asyncio.Event()
        """An earlier ssid's table would allow quiet listeners on ports that are now watched."""
        if not self._may_have_table:
            self._has_no_old_table.set()
        self._misses = Misses(cluster, self._rpc, ics, self)
        connections.on_listening = self._poll_now.set
        ics.serve(
            ListConnections.answered_by(self._answer_connections),
            RouteAtDirector.answered_by(self._answer_route),
            MovePorts.answered_by(self._answer_listens),
            RenewConnections.answered_by(self._answer_renew),
            Balance.answered_by(self._answer_balance),
        )

    async def run(self) -> None:
        """Serve until cancelled, if this node can."""
        await self._cluster.wait_known()
        await self._try_serving()
        # No client, local or remote, may wait for an answer that will never come.
        self._misses.give_up()
        if self._may_have_table:
            self._write_last_table()
        self._has_no_old_table.set()

    def _write_last_table(self) -> None:
        try:
            localhost = Localhost(self._cluster.node, self._interface, self._initial)
        except OSError as error:
            logger.error("cannot update the forwarding of localhost: %s", error)
            return
        with contextlib.closing(localhost):
            localhost.update(self._cluster.state, self._misses.trusted, {})

    async def _try_serving(self) -> None:
        try:
            ipvs = Ipvs(self._initial[0])
        except OSError as error:
            logger.warning(
                "the cluster address %s does not work, because this kernel has no IPVS: %s",
                self._initial[0],
                error,
            )
            return
        with ipvs, contextlib.ExitStack() as stack:
            try:
                prepare(self._interface)
                ipvs.accept_sync(self._interface)
                # An earlier ssid may have served addresses that are no longer listed.
                for address in find_places(self._interface):
                    self._serve(address)
                localhost = self._open_localhost(stack) if features.LOCALHOST else None
            except (OSError, SsiError) as error:
                logger.error("cannot serve the cluster addresses: %s", error)
                return
            has_misses = localhost is not None and bool(features.QUIET)
            async with asyncio.TaskGroup() as group:
                group.create_task(self._report_ports(localhost))
                group.create_task(self._misses.run(has_misses=has_misses))
                group.create_task(self._renew_connections())
                group.create_task(keep_name(self._cluster, self._initial[0]))
                group.create_task(self._follow())
                group.create_task(auto_restart("cvip.conf", lambda: follow_conf(self._cluster)))

    def _open_localhost(self, stack: contextlib.ExitStack) -> Localhost:
        localhost = Localhost(self._cluster.node, self._interface, self._initial)
        stack.callback(self._releases.cancel)

        # A callback and not a task: when a commit returns, all kernels must have the table.
        def update(before: State, now: State) -> None:
            self.write_table()
            own = self._cluster.node, self._cluster.boot
            if before.listeners.find(*own) != now.listeners.find(*own):
                self._poll_now.set()  # a reported listener may have closed quietly meanwhile

        self._localhost = localhost
        self._may_have_table = True
        stack.callback(self._close_localhost, localhost)
        self.write_table()
        self._has_no_old_table.set()
        self._cluster.on_change.append(update)
        stack.callback(self._cluster.on_change.remove, update)
        loop = asyncio.get_running_loop()
        loop.add_reader(localhost.fd, self._poll_now.set)
        stack.callback(loop.remove_reader, localhost.fd)
        self._connections.report_ports = self._share_ports
        return localhost

    def _close_localhost(self, localhost: Localhost) -> None:
        self._localhost = None
        localhost.close()

    def write_table(self) -> None:
        """Bring the kernel's table of localhost up to date."""
        if self._localhost:
            state = self._misses.complete(self._cluster.state)
            self._localhost.update(state, self._misses.trusted, self._balanced)

    async def rebalance(self) -> None:
        """Update those of the kernel's tables that this node's clients need."""
        self.write_table()
        if self._cluster.state.view.init_node == self._cluster.node:
            async with self._routing:
                self._balance(self._cluster.state)

    async def report_all(self) -> None:
        """Propose this node's servers, also the quiet ones."""
        await self._has_no_old_table.wait()
        await self._cluster.wait_known()
        # Report even after `run` has ended, so that no client waits until a leaving node is gone.
        if self._localhost or self._served:
            self._propose(self._find_news())

    async def list_unreported(self) -> Listening:
        """Return the quiet ports that are not in the replicated state yet."""
        node, boot, state = self._cluster.node, self._cluster.boot, self._cluster.state
        try:
            ports = find_ports(self._list_addresses())
        except OSError as error:
            raise SsiError(f"cannot list the kernel's sockets: {error}") from error
        new = select_new(ports, state.listeners.find(node, boot).ports)
        most = share_ports(state.view)
        return Listening(node, boot, merge_ports(new, {}, self._list_unsettled(), most))

    @contextlib.contextmanager
    def _alone(self, address: str) -> Iterator[None]:
        """Confine a failure within the context to one address, which ssid tries again."""
        try:
            yield
        except OSError as error:
            if self._failures.get(address) != str(error):
                logger.error("%s: %s", address, error)
            self._failures[address] = str(error)
            if address in self._served:
                self._served[address].receives = None

    def _serve(self, address: str) -> None:
        if address in self._served:
            return
        if not any(is_ipv6(other) == is_ipv6(address) for other in self._served):
            add_routes(self._interface, ipv6=is_ipv6(address))
        self._served[address] = Served(address, self._cluster.node, self._interface)

    async def _report_ports(self, localhost: Localhost | None) -> None:
        seen = -1
        while True:
            news = localhost.read_news() if localhost else News(seen, seen)
            self._misses.note(news.missed)
            if news.changed != seen:
                self._paths = list_in_run()
            if localhost and news.awaited > seen:
                self._releases.start(self._release(localhost, news.awaited))
            else:
                self._propose(self._find_news(omit_fleeting=bool(localhost)))
            seen = news.changed
            self._poll_now.clear()
            is_calm = (
                localhost and (IDLE_MODE or self._cluster.size > FEW) and not self._list_unsettled()
            )
            await wait_at_most(POLL_S * (SLOWER if is_calm else 1), self._poll_now.wait())

    def _propose(self, news: Listen | None) -> None:
        if news and not self._cluster.is_pending(news):
            self._cluster.propose(news)

    def _find_news(self, *, omit_fleeting: bool = False) -> Listen | None:
        """Return the operation that reports this node's servers, if the state needs one."""
        node, boot, state = self._cluster.node, self._cluster.boot, self._cluster.known
        if not state:
            return None
        reported, most = state.listeners.find(node, boot), share_ports(state.view)
        try:
            ports = find_ports(self._list_addresses())
            named = find_named(state, node)[:most]
        except OSError:
            return None  # the next round asks again
        self._note_excess(sum(map(len, ports.values())), most)
        frozen = self._list_unsettled()
        if omit_fleeting and ports != self._scanned:
            frozen |= find_fleeting(ports, self._scanned, state.listeners.find_told(state.view))
        self._scanned = ports
        ports = merge_ports(ports, reported.ports, frozen, most)
        leaving = {port for its in moving.list_all() if not its.source for port in its.ports}
        paths = tuple(self._paths[: most // PORTS_PER_PATH])
        parts = ports, tuple(sorted(leaving)[:most]), paths, named
        # An earlier operation that is still pending may change the state again.
        before, self._proposed = self._proposed or reported, Listening(node, boot, *parts)
        return None if reported == before == self._proposed else Listen(node, boot, *parts)

    def _note_excess(self, ports: int, most: int) -> None:
        excess = max(0, ports - most), max(0, len(self._paths) - most // PORTS_PER_PATH)
        if any(excess) and not any(self._excess):
            logger.warning(
                "too many servers: other nodes can reach only %d of this node's ports, and %d of "
                "the sockets in its local /run",
                most,
                most // PORTS_PER_PATH,
            )
        self._excess = excess

    async def _share_ports(self) -> None:
        """Report this node's servers, and wait until all nodes know them."""
        if news := self._find_news():
            try:
                await self._cluster.commit(news, timeout_s=REPORT_S)
            except TimedOut as error:
                logger.warning(
                    "a new server may refuse the clients of other nodes for a while: %s", error
                )
        else:
            await wait_at_most(REPORT_S, self._cluster.wait_shared())

    async def _release(self, localhost: Localhost, change: int) -> None:
        """Unblock new servers as soon as their clients can reach them."""
        await self._share_ports()
        await self._ask_director(Balance())
        localhost.release(change, is_full=self._excess[0] > 0)

    async def _ask_director(self, request: Request[None]) -> None:
        if director := self._cluster.state.view.init_node:
            with contextlib.suppress(SsiError):  # the next director collects the data itself
                await wait_at_most(REPORT_S, self._rpc.ask(director, request))

    async def _renew_connections(self) -> None:
        """Keep this node's idle connections in the director's table."""
        for count in itertools.count():
            await asyncio.sleep(RENEW_S)
            for address in [*self._served]:
                await self._renew(address, half_closed=True)
                if count % (LASTS_S / 4 // RENEW_S) == 0:
                    await self._renew(address, half_closed=False)

    async def _renew(self, address: str, *, half_closed: bool) -> None:
        try:
            found = list_connections(address, sockets.HALF_CLOSED if half_closed else sockets.OPEN)
        except OSError:
            return  # the next round is early enough
        # A migration informs the director itself, and a renewal must not undo its route.
        if found := [*{*found} - self._connections.list_moving()]:
            node, packed = self._cluster.node, b"".join(found[:MOST])
            await self._ask_director(RenewConnections(address, packed, node, half_closed))

    async def _answer_renew(self, request: RenewConnections, _: Call) -> None:
        async with self._routing:
            if served := self._served.get(request.address):
                connections = _split(request.connections, request.address)
                with self._alone(request.address):
                    served.renew(connections, request.node, half_closed=request.half_closed)

    async def _answer_balance(self, _: Balance, __: Call) -> None:
        async with self._routing:
            self._balance(self._cluster.state)

    def _list_addresses(self) -> list[str]:
        """Return the addresses at which a server is reached from all nodes."""
        return [*self._served, *(LOOPBACKS if features.LOCALHOST else ())]

    def _list_unsettled(self) -> set[Port]:
        """Return the ports of migrations that the director must not learn about yet.

        An arriving process may still be refused. Also, the director would refuse the clients of a
        departing server between the source's report and the target's.
        """
        alone = {self._cluster.node}
        return {
            port
            for its in moving.list_all()
            for port in its.ports
            if its.source or self._find_listeners().get(port) == alone
        }

    async def _follow(self) -> None:
        living = frozenset[int]()
        while True:
            state, before = self._cluster.known, {*self._served}
            try:
                if state:
                    async with self._routing:
                        await self._take_role(state)
                        if living - state.view.alive:
                            await self._settle_stranded()
                        self._balance(state)
                    living = state.view.alive
                    # A target may have reported its ports; other nodes' reports need no poll.
                    is_news = before != {*self._served} or any(moving.list_all())
                    if is_news or self._cluster.size <= FEW:
                        self._poll_now.set()
            except (OSError, SsiError) as error:
                logger.error("cannot update the cluster addresses: %s", error)
                for served in self._served.values():
                    served.receives = None
            await self._wait_news(state)

    async def _wait_news(self, state: State | None) -> None:
        """Wait until listeners, addresses or living nodes differ from `state`, or for WEIGH_S."""

        def is_news() -> bool:
            now = self._cluster.known
            if now is None or state is None:
                return now is not state
            return (
                now.view.boots != state.view.boots
                or now.view.init_node != state.view.init_node
                or now.view.cordons.keys() != state.view.cordons.keys()
                or now.listeners is not state.listeners
                or now.addresses is not state.addresses
            )

        is_director = self._cluster.state.view.init_node == self._cluster.node
        is_calm = IDLE_MODE or self._cluster.size > FEW
        pause_s = WEIGH_S * (SLOWER if is_calm and not is_director else 1)
        await self._cluster.changes.wait_within(pause_s, is_news)

    async def _take_role(self, state: State) -> None:
        """Configure all addresses according to whether this node is the director."""
        wanted = state.addresses.find_all(self._initial)
        receives = state.view.init_node == self._cluster.node
        gone = self._served.keys() - wanted
        for address in gone:
            with self._alone(address), contextlib.closing(self._served.pop(address)) as served:
                served.give_up()
        for address in wanted:
            with self._alone(address):
                self._serve(address)
        new = [address for address, one in self._served.items() if one.receives != receives]
        if not receives:
            for address in new:
                with self._alone(address):
                    self._served[address].leave()
            return
        for address in self._served.keys() - new:
            with self._alone(address):
                self._served[address].place.announce()  # a node may have missed the announcement
        found = await asyncio.gather(*map(self._find_connections, new))
        for address, connections in zip(new, found, strict=True):
            with self._alone(address):
                await self._served[address].receive(connections)
        if new or gone:
            self._host.send(Director(list(wanted)))
            logger.info("this node is the director for %s", ", ".join(wanted))

    async def _settle_stranded(self) -> None:
        """Reset the connections of lost nodes, unless their process has just migrated away."""
        for address, served in self._served.items():
            if served.receives and (some := served.list_stranded(self._cluster.state.view.alive)):
                await served.settle(some, dict(await self._find_connections(address)))

    async def _find_connections(self, address: str) -> list[tuple[bytes, int]]:
        """Return the connections of all nodes at an address, and which node has each."""
        nodes = sorted(self._cluster.state.view.alive)

        async def ask(node: int) -> list[tuple[bytes, int]]:
            try:
                async with asyncio.timeout(ANSWER_S):
                    packed = await self._rpc.ask(node, ListConnections(address, nodes))
            except (SsiError, TimeoutError) as error:
                logger.warning("node%d does not report its connections: %r", node, error)
                return []
            return [(one, node) for one in _split(packed, address)]

        return [one for some in await asyncio.gather(*map(ask, nodes)) for one in some]

    async def _answer_connections(self, request: ListConnections, _: Call) -> bytes:
        address = Listed(request.address).address
        try:
            connections = list_connections(address)
        except OSError as error:
            raise SsiError(f"cannot list the kernel's sockets: {error}") from error
        # Until a process resumes here, its connections still belong to the source.
        expected = self._connections.list_moving(request.living)
        connections = [one for one in connections if one not in expected]
        if len(connections) > MOST:
            logger.warning(
                "the new director learns of only %d of the %d connections to %s; the others will "
                "break",
                MOST,
                len(connections),
                address,
            )
        return b"".join(connections[:MOST])

    async def _answer_route(self, request: RouteAtDirector, _: Call) -> None:
        if request.connections and not self._served:
            raise SsiError("this kernel has no IPVS")
        async with self._routing:
            for address, served in self._served.items():
                connections = [one for one in request.connections if one.own == address]
                await served.route(connections, request.node)
            if request.node not in self._cluster.state.view.alive:
                await self._settle_stranded()

    async def _answer_listens(self, request: MovePorts, _: Call) -> None:
        known = self._find_listeners()
        # A UDP socket may be only a client.
        servers = {port for port in request.ports if port.protocol is Protocol.TCP or port in known}

        def have_moved() -> bool:
            found = self._find_listeners()
            nodes = [found.get(port, set()) for port in servers]
            return all(request.node in its and request.former not in its for its in nodes)

        await self._cluster.changes.wait_within(LISTENS_S, have_moved)
        async with self._routing:
            self._balance(self._cluster.state)
        # Nothing else redirects the senders of datagrams to a migrated server.
        moved = {port.number for port in request.ports if port.protocol is Protocol.UDP}
        for served in [*self._served.values()] if moved else ():
            await served.route_datagrams(moved, request.former, request.node)

    def _find_listeners(self) -> dict[Port, set[int]]:
        """Return the nodes that listen at any of the addresses, by ports."""
        found: dict[Port, set[int]] = {}
        state = self._cluster.state
        for address in self._list_addresses():
            for port, nodes in state.listeners.find_nodes(state.view, address).items():
                found.setdefault(port, set()).update(nodes)
        return found

    def _balance(self, state: State) -> None:
        """Update the kernel's tables to match the current listeners."""
        # Each node of a large cluster would otherwise follow the loads of all.
        weighs = self._cluster.size <= FEW or state.view.init_node == self._cluster.node
        loads, living = self._list_loads() if weighs else {}, frozenset(state.view.alive)
        state, balanced = self._misses.complete(state), {}
        for address, servers in state.addresses.find_all(self._initial).items():
            if address not in self._served:
                continue
            wanted = {
                port: {node for node in nodes if node in servers or not servers}
                for port, nodes in state.listeners.find_nodes(state.view, address).items()
            }
            # A cordoned node gets new clients only for a port that no other node serves.
            wanted = {port: its - state.view.cordons.keys() or its for port, its in wanted.items()}
            with self._alone(address):
                self._served[address].balance(wanted, living, loads)
            balanced[address] = {one.number for one in wanted if wanted[one] and one.may_be_quiet}
        self._balanced = balanced
        self.write_table()
