# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor of a cluster runs the nodes, confirms deaths and decides which nodes may mount."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable

from ssi.common.addresses import is_cluster_address
from ssi.common.arbiter import Arbiter, Order
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost, ProtocolError, SsiError, TimedOut, UsageError
from ssi.common.hostmessages import (
    Died,
    Director,
    Dying,
    ExpectedVotes,
    Going,
    Heard,
    Heartbeat,
    Held,
    Hello,
    JournalsAdded,
    Key,
    LeaveCluster,
    Membership,
    NeedJournal,
    PhaseReached,
    RingChanged,
    RootClean,
    RootServed,
    StreamMark,
    TokenTime,
    Trouble,
)
from ssi.common.nodes import FEW, MAX_NODE, fold_nodes
from ssi.common.tagged import Dispatcher, Tagged
from ssi.common.totem import TOKEN_EACH_MS, allow_waiting_s
from ssi.common.wire import Message
from ssi.host.cluster.disks.space import explain_full_disk
from ssi.host.cluster.key import read_key
from ssi.host.cluster.losses import Loss
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor.detection import Detection
from ssi.host.cluster.supervisor.exports import Exports
from ssi.host.cluster.supervisor.fencing import Fencing
from ssi.host.cluster.supervisor.hosts import Hosts
from ssi.host.cluster.supervisor.journals import Journals
from ssi.host.cluster.supervisor.member import Member
from ssi.host.cluster.supervisor.pausing import Pausing
from ssi.host.cluster.supervisor.publishing import Publishing
from ssi.host.cluster.supervisor.starting import Starting
from ssi.host.cluster.supervisor.streamline import StreamLine
from ssi.host.cluster.supervisor.suspects import Suspects
from ssi.host.far.placement import MAIN
from ssi.host.net.faults import Faults
from ssi.host.net.published import CLUSTER, Published, parse_published
from ssi.host.net.switch import PortKind, Switch
from ssi.host.net.uplink import NoUplink, uplink_of_node, uplinked, uplinked_on_demand
from ssi.host.uml.backtrace import log_backtrace
from ssi.host.uml.node import VirtualNode

logger = logging.getLogger(__name__)

STOPPING_S = 60.0
DRAIN_S = 1.0

Report = Callable[[int, str], None]
"""Called with a node and its new phase."""


class Supervisor:
    """Runs the nodes of one cluster.

    No node writes to the root after its death was announced: the others then replay its journal
    and take its locks. So `_live` alone removes a member, after its kernel has ended and no server
    has a write of it left (`_shut_out`). Only then does `Died` go out, and `crash` return.

    A node mounts only on the arbiter's order, and boots again only when no voter has its earlier
    boot in the ring. The arbiter and the exports send nothing themselves: `_give_orders` must
    follow each event that can make an order due.
    """

    def __init__(
        self, spec: ClusterSpec, switch: Switch, group: asyncio.TaskGroup, root: int
    ) -> None:
        """`root` is the descriptor that has the lock of the root: each kernel inherits it."""
        self.spec = spec
        self.place = ClusterPlace(spec.id)
        self.switch = switch
        self._key = read_key(self.place)
        self.faults = Faults()
        self.hosts = Hosts(spec, switch, group, root)
        self.publishing = Publishing(switch, spec.addresses, group)
        self.members: dict[int, Member] = {}
        self.changes = Changes()
        self.pausing = Pausing(self.hosts, self.members, self.changes)
        self.dispatcher = Dispatcher[[Member], None]()
        """Handles the messages of the host lines."""
        self.losses: dict[int, Loss] = {}
        """Nodes that were lost unasked, until they are added again or removed."""
        self.on_lost: Callable[[Loss], None] = lambda _: None
        self.finished = asyncio.Event()
        """Set when the cluster is to end."""
        self._group = group
        self._exports = Exports()
        self._arbiter = Arbiter()
        self._fencing = Fencing(
            self._arbiter, self.changes, self.crash, self._give_orders, spec.token_ms, self.pausing
        )
        self._suspects = Suspects(self._arbiter, spec.token_ms)
        self._detection = Detection(self._suspects, self.members, switch, self.crash, group)
        self.notes: list[str] = []
        """Notes on missing features, for the user who starts the cluster."""
        self._stopping = False
        self._rebooting: set[int] = set()
        """Nodes that have left for a reboot, and restart when all nodes have left."""
        self.journals = Journals(self.members)
        self._deaths: dict[int, Died] = {}
        """The message that announced the last death of each node."""
        self._reports: list[Report] = []
        self._add_handlers()

    def _add_handlers(self) -> None:
        self.dispatcher.on(Hello, self._on_hello)
        self.dispatcher.on(PhaseReached, self._on_phase)
        self.dispatcher.on(RingChanged, self._on_ring)
        self.dispatcher.on(Membership, self._on_membership)
        self.dispatcher.on(Held, self._on_held)
        self.dispatcher.on(Going, self._on_going)
        self.dispatcher.on(RootClean, self._on_clean)
        self.dispatcher.on(Trouble, self._on_trouble)
        self.dispatcher.on(Dying, self._on_dying)
        self.dispatcher.on(NeedJournal, self.journals.on_need)
        self.dispatcher.on(Director, self._on_director)
        self.dispatcher.on(Heartbeat, self._on_heartbeat)
        self.dispatcher.on(JournalsAdded, self._on_journals)
        self.dispatcher.on(RootServed, self._on_served)
        self.dispatcher.on(Heard, self._detection.on_heard)
        self.dispatcher.on(StreamMark, lambda at, member: member.streams.begin(at.mark.encode()))

    async def open_address(self) -> None:
        """Have the cluster's address reach the outside; raises PortTaken."""
        await self.publishing.open(self._published_at_start(CLUSTER))

    def list_published(self) -> list[Message]:
        """Return this host's published ports and their targets, for `ssi ls -v` and --json."""
        of_nodes = [
            (node, p) for node in sorted(self.members) for p in self._published_at_start(node)
        ]
        of_cluster = [(None, port) for port in self.publishing.ports]
        return [
            {"port": str(port), "node": node, "inner_port": port.inner_port}
            for node, port in [*of_cluster, *of_nodes]
        ]

    def _published_at_start(self, target: int) -> list[Published]:
        return [port for at, port in map(parse_published, self.spec.publish) if at == target]

    # -- nodes ---------------------------------------------------------------------------------

    async def start(self, nodes: Iterable[int], report: Report, *, beside: int = 0) -> list[int]:
        """Start `nodes` that are not up; return the nodes that could not join a large cluster.

        `beside` counts other nodes that boot at the same time. Any other failure raises NodeLost
        or TimedOut, and leaves none of the nodes.
        """
        wanted = sorted(set(nodes) - self.members.keys() - self.switch.apart)
        self._reports.append(report)
        try:
            failures = await Starting(self, wanted, beside).run()
        except BaseException:
            await self.crash(wanted)
            raise
        finally:
            self._reports.remove(report)
        for node, error in sorted(failures.items()):
            self._note_loss(node, f"the node did not come up: {error}")
        return sorted(failures)

    def grow(self, nodes: Collection[int]) -> None:
        """Give the ring the token time that it needs with `nodes`."""
        size = len({*nodes, *self.members, *self.switch.apart})
        if size > FEW and (token_ms := size * TOKEN_EACH_MS) > self.hosts.token_ms:
            logger.info("the token time is now %d ms", token_ms)
            self.hosts.token_ms = self._fencing.token_ms = self._suspects.token_ms = token_ms
            self._send_all(TokenTime(token_ms))

    @property
    def is_changing(self) -> bool:
        """Whether a node starts or stops."""
        return bool(self._reports) or not all(member.ready for member in self.members.values())

    def is_alive(self, member: Member) -> bool:
        """Return whether this boot of a node runs."""
        return self.members.get(member.number) is member

    async def _wait_noticed(self, node: int, timeout_s: float) -> None:
        """Wait until no voter sees an earlier boot of `node` in its ring."""
        if not await self.pausing.wait_within(
            timeout_s, lambda: not self._arbiter.not_noticed(node)
        ):
            blind = fold_nodes(self._arbiter.not_noticed(node))
            raise TimedOut(
                f"node{node} cannot start: node {blind} did not notice in {timeout_s:.0f} s that "
                "it had died",
                hint="do these nodes hang? `ssi ls -v` shows their rings",
            )

    async def boot(self, node: int, timeout_s: float) -> Member:
        """Start the kernel of `node`; return when it runs."""
        await self._wait_noticed(node, timeout_s)
        await self.changes.wait_for(lambda: not self.pausing.holders)
        if self._stopping:
            raise SsiError(f"node{node} cannot start: the cluster stops")
        running: asyncio.Future[Member] = asyncio.get_running_loop().create_future()
        self._group.create_task(self._live(node, running))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            with contextlib.suppress(SsiError):
                await (await running).virtual.process.kill()
            raise

    async def _live(self, node: int, running: asyncio.Future[Member]) -> None:
        member: Member | None = None
        status = 0
        try:
            async with self.hosts.run_node(node) as virtual, self._uplinked(node):
                member = self._add(virtual)
                running.set_result(member)
                async with asyncio.TaskGroup() as group:
                    listening = [
                        group.create_task(self._listen(member)),
                        group.create_task(self._fencing.serve(member, self._group)),
                    ]
                    status = await virtual.process.wait()
                    # The lines end with the kernel, but the node's last messages may be unread.
                    await asyncio.wait(listening, timeout=DRAIN_S)
                    for each in listening:
                        each.cancel()
                logger.info("node%d ended with status %d", node, status)
                if virtual.panic:
                    console = virtual.console.past.decode(errors="replace")
                    self._group.create_task(log_backtrace(node, console, self.hosts.kernel.find()))
        except (OSError, SsiError) as error:
            problem = (
                error
                if isinstance(error, SsiError)
                else SsiError(f"node{node} cannot be started: {error}")
            )
            if running.done():
                logger.exception("node%d", node)
            else:
                running.set_exception(problem)
        finally:
            if member is not None and self.is_alive(member):
                await self._shut_out(node)
                self._remove(member, status)

    async def _shut_out(self, node: int) -> None:
        """Wait until no server has a write of an ended far node left."""
        self._arbiter.condemned(node)
        self._exports.release(node)
        if server := self._exports.find_holder(node):
            self._give_orders()
            timeout_s = 2 * allow_waiting_s(self.hosts.token_ms)
            until_s = self.hosts.pauses.read_clock() + timeout_s
            while not await self.changes.wait_within(
                DRAIN_S, lambda: not self._exports.find_holder(node)
            ):
                if self.hosts.pauses.read_clock() > until_s:
                    await self.crash([server], f"the node went on serving the root to node{node}")
                    return

    @contextlib.asynccontextmanager
    async def _uplinked(self, node: int) -> AsyncIterator[None]:
        """Give `node` its uplink, or note why it has none; raises PortTaken."""
        uplink, published = uplink_of_node(node), self._published_at_start(node)
        async with contextlib.AsyncExitStack() as stack:
            try:
                # Most nodes of a large cluster never need their passt.
                if node > FEW and not published:
                    await stack.enter_async_context(uplinked_on_demand(self.switch, uplink))
                else:
                    await stack.enter_async_context(uplinked(self.switch, uplink, published))
            except NoUplink as error:
                if published:
                    raise
                if str(error) not in self.notes:
                    self.notes.append(str(error))
            yield

    def _add(self, virtual: VirtualNode) -> Member:
        host = self.hosts.name_of(virtual.number)
        member = Member(virtual, StreamLine(virtual), host, self.hosts.pauses.read_clock)
        self.members[member.number] = member
        self.losses.pop(member.number, None)
        self._arbiter.started(member.number, has_disk=bool(self.hosts.disk_of(member.number)))
        self.changes.notify()
        return member

    def _remove(self, member: Member, status: int) -> None:
        del self.members[member.number]
        self._exports.died(member.number)
        # `start` reports a node that has not come up, and an orderly leave needs no report.
        if member.ready and not member.going and not self._stopping and member.why != "":
            uml_log = self.place.uml_log(member.number)
            self._note_loss(member.number, member.explain_end(status, uml_log))
        self._arbiter.died(member.number)
        self._detection.died(member.number)
        self._give_orders()
        self.journals.on_lost(member.number)
        self._switch_off()
        self._send_all(ExpectedVotes(self._arbiter.expected_votes))
        if member.boot:
            self._deaths[member.number] = Died(member.number, member.boot, member.phase == "left")
            self._send_all(self._deaths[member.number])
        member.streams.lose()
        self.changes.notify()
        if member.going == "reboot":
            self._rebooting.add(member.number)
        if member.going and not self.members and not self._stopping:
            if self._rebooting:
                self._group.create_task(self._reboot(sorted(self._rebooting)))
                self._rebooting.clear()
            else:
                self.finished.set()

    def _note_loss(self, node: int, why: str) -> None:
        self.losses[node] = Loss(node, time.time(), why)
        logger.warning("%s", self.losses[node])
        self.on_lost(self.losses[node])

    async def _reboot(self, nodes: list[int]) -> None:
        logger.info("reboot: starting node %s", fold_nodes(nodes))
        self._deaths.clear()

        async def start_some(some: list[int]) -> None:
            try:
                if not self._stopping:
                    await self.start(some, lambda *_: None, beside=len(nodes) - len(some))
            except SsiError as error:
                for node in some:
                    self._note_loss(node, f"the node did not come up again: {error}")

        # A node that fails takes no other node along.
        await asyncio.gather(*(start_some([node]) for node in nodes[:FEW]))
        await start_some(nodes[FEW:])
        if not self.members:
            self.finished.set()

    async def crash(self, nodes: Collection[int], why: str = "") -> None:
        """Kill `nodes`, as a power failure would; return when they are gone.

        `why` is the reason shown to users when the crash was not requested.
        """
        victims = [self.members[n] for n in nodes if n in self.members]
        for victim in victims:
            if victim.why is None:
                victim.why = why
            self._arbiter.condemned(victim.number)
        await asyncio.gather(*(victim.virtual.process.kill() for victim in victims))
        await self.changes.wait_for(lambda: not any(map(self.is_alive, victims)))

    async def stop(self, *, timeout_s: float) -> list[int]:
        """Order all nodes to leave in order; kill and return the nodes that miss the deadline."""
        self._stopping = True
        self._send_all(LeaveCluster())
        if not await self.changes.wait_within(timeout_s, lambda: not self.members):
            # init may be running its shutdown entries, which have their own time limit.
            stopping = any(member.phase == "stopping" for member in self.members.values())
            await self.changes.wait_within(STOPPING_S if stopping else 0, lambda: not self.members)
        late = sorted(node for node, member in self.members.items() if not member.is_clean)
        await self.crash(list(self.members))
        return late

    async def apply_faults(self, faults: Faults) -> None:
        """Let the network have these faults and no others."""
        await self.switch.apply(faults)
        self.faults = faults
        self.changes.notify()

    async def watch_switch(self) -> None:
        """Watch the switch; raises SwitchLost, which ends the cluster, when the switch ends."""
        while True:
            port = await self.switch.wait_closed()
            if port.kind is PortKind.UPLINK and port.node in self.members:
                logger.warning("node%d has lost its way out: passt has ended", port.node)

    def find(self, node: int) -> Member:
        """Return the member `node`, or raise NodeLost."""
        if node not in self.members:
            lost = self.losses.get(node)
            raise NodeLost(
                str(lost) if lost else f"node{node} is not up in cluster {self.spec.id}",
                hint=f"start the node with `ssi add {self.spec.id} {node}`",
            )
        return self.members[node]

    # -- messages from nodes -------------------------------------------------------------------

    async def _listen(self, member: Member) -> None:
        async for message in member.virtual.line.messages():
            try:
                self.dispatcher.dispatch(message, member)
            except (ProtocolError, UsageError) as error:
                logger.warning("refused from node%d: %s", member.number, error)

    def _on_hello(self, hello: Hello, member: Member) -> None:
        if hello.node != member.number:
            raise ProtocolError("the hello gives another node's number")
        member.boot = hello.boot[:64]
        member.virtual.line.post(Key(self._key))
        if self.hosts.token_ms != self.spec.token_ms:
            member.virtual.line.post(TokenTime(self.hosts.token_ms))
        if self.spec.disks == 1:  # the mirror's leader needs no orders
            has_disk = bool(self.hosts.disk_of(member.number))
            self._exports.greeted(member.number, member.boot, has_disk=has_disk)
            self._give_orders()
        if hello.restarted:
            logger.warning("node%d: its daemon was restarted", member.number)
            member.health.note_restart(member.read_clock())
            self.journals.on_lost(member.number)
            member.streams.lose()
            for order in self._arbiter.standing_orders(member.number):
                member.virtual.line.post(order.value)
            member.virtual.line.post(ExpectedVotes(self._arbiter.expected_votes))
            for death in self._deaths.values():
                member.virtual.line.post(death)
            if self._stopping:
                member.virtual.line.post(LeaveCluster())

    def _on_phase(self, phase: PhaseReached, member: Member) -> None:
        member.phase = phase.name
        self._exports.set_ready(member.number, is_ready=member.ready)
        if phase.name == "mounted":
            self._arbiter.mounted(member.number)
            self._give_orders()
        if phase.name == "left":
            self._arbiter.died(member.number)
            self._send_all(ExpectedVotes(self._arbiter.expected_votes))
        for report in self._reports:
            report(member.number, phase.name)
        self.changes.notify()

    def _on_ring(self, ring: RingChanged, member: Member) -> None:
        member.ring = tuple(sorted(ring.members))
        member.ring_number = ring.ring
        member.quorate = ring.quorate
        self._arbiter.saw(member.number, frozenset(ring.members))
        self._suspects.forget(member.number)
        self._give_orders()
        self.changes.notify()

    def _on_membership(self, membership: Membership, member: Member) -> None:
        member.membership = membership
        self.changes.notify()

    def _on_held(self, _: Held, member: Member) -> None:
        member.is_held = True
        self.changes.notify()

    def _on_going(self, going: Going, member: Member) -> None:
        member.going = going.how[:20]

    def _on_clean(self, _: RootClean, member: Member) -> None:
        member.is_clean = True
        self._exports.release(member.number)
        self._give_orders()
        self._switch_off()

    def _switch_off(self) -> None:
        """End a large cluster's nodes at once, when none writes to the root any more."""
        members = self.members.values()
        if all(one.is_clean for one in members) and any(one.why is None for one in members):
            self._group.create_task(self.crash(list(self.members)))

    def _on_trouble(self, trouble: Trouble, member: Member) -> None:
        member.trouble = trouble.text[:400]
        logger.warning("node%d: %s", member.number, member.trouble)
        if member.going and not self._stopping:
            # The node is stuck, and in a reboot the other nodes wait for its end.
            self._group.create_task(self.crash([member.number]))
        self.changes.notify()

    def _on_heartbeat(self, heartbeat: Heartbeat, member: Member) -> None:
        member.health.note_heartbeat(heartbeat.failures, member.read_clock())

    def _on_dying(self, dying: Dying, member: Member) -> None:
        """Kill a node that reports a fatal error, so that other nodes need not wait for its end."""
        reason, full_disk = dying.why[:400], explain_full_disk(self.place.state)
        member.why = f"{reason}: {full_disk}" if full_disk else reason
        self._group.create_task(self.crash([member.number]))

    def _on_director(self, director: Director, member: Member) -> None:
        """Make the member the director for the cluster addresses that it names."""
        named = self.spec.addresses[:1] if director.addresses is None else director.addresses
        addresses = [address for address in named if is_cluster_address(address)]
        logger.info("node%d receives for %s", member.number, ", ".join(addresses))
        self._group.create_task(self.switch.direct(member.number))
        self._group.create_task(self.publishing.serve(addresses))

    def _on_journals(self, _: JournalsAdded, member: Member) -> None:
        self.journals.on_done(member.number)
        self.changes.notify()

    def _on_served(self, served: RootServed, member: Member) -> None:
        self._exports.served(member.number, served.serial)
        self._give_orders()
        self.changes.notify()

    def explain_trouble(self, member: Member) -> str:
        """Return what is wrong with a living node, or an empty string."""
        if member.ready and self._exports.is_unserved(member.number):
            return self.explain_unserved()
        return member.explain_trouble()

    def explain_unserved(self) -> str:
        """Return a message if the far nodes have lost their last server, else an empty string."""
        if not any(map(self._exports.is_unserved, self.members)):
            return ""
        free = min(set(range(1, MAX_NODE + 2)) - self.members.keys())
        command = f"ssi add {self.spec.id} {free} --host {MAIN}"
        return f"the root waits for a node on the main host: `{command}`"

    def _give_orders(self) -> None:
        for node, message in self._exports.orders():
            self.members[node].virtual.line.post(message)
        for node, order in self._arbiter.orders():
            logger.info("node%d: %s", node, order.value.KIND)
            if order is Order.ADMIT:
                self._fencing.on_admitted(node)
            if node in self.members:
                self.members[node].virtual.line.post(order.value)

    def _send_all(self, message: Tagged) -> None:
        for member in self.members.values():
            member.virtual.line.post(message)
