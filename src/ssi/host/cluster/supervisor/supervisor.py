# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver of the supervisor's state machine: feeds it events, and carries out its effects."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Collection
from functools import partial
from typing import Concatenate, ParamSpec

from ssi.common import totem
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost, SsiError
from ssi.common.hostmessages import Fenced
from ssi.host.cluster.date import read_date
from ssi.host.cluster.losses import Loss
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.cluster.supervisor.channels import ControlChannels
from ssi.host.cluster.supervisor.decisions import effects, life, machine, shutdown, starting
from ssi.host.cluster.supervisor.decisions.rules import choose_rules
from ssi.host.cluster.supervisor.decisions.state import PendingStart, Site, StartStep, State
from ssi.host.cluster.supervisor.hosts import Hosts
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.cluster.supervisor.pausing import Pausing
from ssi.host.cluster.supervisor.streamline import PacketRelay
from ssi.host.net.datagram import render_datagram
from ssi.host.net.switch import Switch

logger = logging.getLogger(__name__)

P = ParamSpec("P")


class Supervisor:
    """Runs the nodes of one cluster, as the state machine in `decisions` directs.

    The state changes only in `apply`, which carries out or begins all effects before it returns. So
    `nodes` has the same keys as the state's members whenever another task runs. An error in a step
    terminates the cluster, because a partly changed state could let two groups write to the root
    disk.
    """

    def __init__(
        self, spec: ClusterSpec, key: bytes, hosts: Hosts, switch: Switch, group: asyncio.TaskGroup
    ) -> None:
        self.spec = spec
        self.place = ClusterPlace(spec.id)
        self.hosts = hosts
        self.switch = switch
        slowness = spec.choose_driver().features.slowness
        self.state = State(spec, choose_rules(spec.kind), key, str(self.place.logs), slowness)
        self.changes = Changes()
        self.nodes: dict[int, LiveNode] = {}
        self.lines = ControlChannels(self.state, self.apply, self.nodes, self.place)
        self.pausing = Pausing(self.state, self.apply, self.nodes, hosts)
        self.losses: dict[int, Loss] = {}
        """The lost nodes, until they are added again or removed."""
        self.on_lost: Callable[[Loss], None] = lambda _: None
        self.on_death: Callable[[LiveNode], None] = lambda _: None
        self.finished = asyncio.Event()
        """Set when the cluster is to end."""
        self._group = group
        self._timer: asyncio.TimerHandle | None = None
        self._unsent: set[effects.TellCorosync] = set()

    def apply(
        self, event: Callable[Concatenate[State, P], None], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Take a step with `event` and its arguments."""
        now_s = self.hosts.read_clock()
        try:
            for effect in machine.step(
                self.state, now_s, lambda state: event(state, *args, **kwargs)
            ):
                self._carry_out(effect)
        except Exception as error:
            # The caller may be a timer or a client's task, whose failure would not terminate the
            # cluster.
            self._group.create_task(_fail(error))
            raise
        if self._timer:
            self._timer.cancel()
        if self.state.wake_s < math.inf and not self.state.pausers:
            loop = asyncio.get_running_loop()
            wake = partial(self.apply, machine.on_time)
            self._timer = loop.call_later(self.state.wake_s - now_s, wake)
        self.changes.notify()

    # -- requests ------------------------------------------------------------------------------

    def find(self, node: int) -> LiveNode:
        """Return the member `node`, or raise NodeLost."""
        if node not in self.nodes:
            lost = self.losses.get(node)
            raise NodeLost(
                str(lost) if lost else f"node{node} is not up in cluster {self.spec.id}",
                hint=f"start the node with `ssi add {self.spec.id} {node}`",
            )
        return self.nodes[node]

    async def start(self, nodes: Collection[int], cancel: asyncio.Task[object]) -> list[int]:
        """Start `nodes` that are not up; return the nodes that could not join a large cluster.

        Any other failure raises SsiError, and leaves none of the nodes. If `cancel` finishes, the
        start is undone too, and raises StartCancelled.
        """
        names = {node: self.hosts.name_of(node) for node in nodes}
        sites = {node: Site(name, self.hosts.count_cpus(name)) for node, name in names.items()}
        start = PendingStart(sorted(nodes))
        self.apply(starting.on_start, start, sites)
        cancel.add_done_callback(lambda _: self.changes.notify())
        with self.hosts.booting(nodes):
            await self.changes.wait_for(lambda: start.step is StartStep.DONE or cancel.done())
        if cancel.done():
            self.apply(starting.on_cancelled, start)
        await self.changes.wait_for(lambda: start.step is StartStep.DONE)
        if start.error:
            raise start.error
        return sorted(start.failures)

    async def wait_joined(self, joiners: Collection[int], cancel: asyncio.Task[object]) -> set[int]:
        """Wait for the starts of `joiners`; return those that are not up. Raises StartCancelled."""
        cancel.add_done_callback(lambda _: self.changes.notify())
        while not starting.find_joiners(self.state).isdisjoint(joiners):
            if cancel.done():
                raise starting.StartCancelled("the start was cancelled")
            await self.changes.wait()
        return set(joiners) - {node for node, one in self.state.members.items() if one.is_ready}

    async def crash(self, nodes: Collection[int]) -> None:
        """Kill `nodes`, as a power failure would; return when they are dead."""
        victims = [member for node, member in self.state.members.items() if node in nodes]
        self.apply(life.on_remove, victims)
        await self.changes.wait_for(lambda: all(victim.is_gone for victim in victims))

    async def stop(self, *, timeout_s: float) -> list[int]:
        """Ask all nodes to shut down; kill and return those that miss the deadline."""
        self.apply(shutdown.on_stop)
        # Not on the state's clock: a debugger's pause must not hold up a stop.
        await self.changes.wait_within(timeout_s, lambda: not self.nodes)
        await self.changes.wait_within(shutdown.allow_more_s(self.state), lambda: not self.nodes)
        late = shutdown.list_unclean(self.state)
        await self.switch_off()
        return late

    async def switch_off(self) -> None:
        """Kill all nodes for good; return when they are dead, and each start has ended."""
        self.apply(shutdown.on_switch_off)
        await self.changes.wait_for(lambda: not self.nodes and not self.state.starts)

    # -- effects -------------------------------------------------------------------------------

    def _carry_out(self, effect: effects.Effect) -> None:
        match effect:
            case effects.Tell(node, message):
                virtual = self.nodes[node].virtual
                line = virtual.fence if isinstance(message, Fenced) else virtual.line
                line.post(message)
            case effects.TellCorosync() if effect not in self._unsent:
                self._unsent.add(effect)  # repetitions must not pile up at a slow switch
                self._group.create_task(self._tell_corosync(effect))
            case effects.Launch(node):
                self._group.create_task(self._run_kernel(node))
            case effects.Kill(node):
                self._group.create_task(self.nodes[node].virtual.process.kill())
            case effects.Forget(node):
                self.on_death(self.nodes[node])
                self.nodes.pop(node).streams.lose()
            case effects.KeepApart(nodes):
                self._group.create_task(self._keep_apart(nodes))
            case effects.ReportLoss(node, why):
                self.losses[node] = Loss(node, read_date(), why)
                logger.warning("%s", self.losses[node])
                self.on_lost(self.losses[node])
            case effects.WriteLog(text, level):
                logger.log(level, "%s", text)
            case effects.Finish():
                self.finished.set()

    async def _tell_corosync(self, effect: effects.TellCorosync) -> None:
        await self.switch.send(effect.node, render_datagram(effect.node, totem.PORT, effect.packet))
        self._unsent.remove(effect)

    async def _keep_apart(self, nodes: frozenset[int]) -> None:
        await self.switch.keep_apart(nodes)
        self.apply(starting.on_kept_apart, nodes)

    async def _run_kernel(self, node: int) -> None:
        hosts, member = self.hosts, self.state.launching[node]
        host, has_disk = hosts.name_of(node), bool(hosts.disk_of(node))
        status = 0
        try:
            async with hosts.run_node(node, self.state.token_ms) as virtual:
                live = LiveNode(member, virtual, PacketRelay(virtual), host, hosts.read_clock)
                self.nodes[node] = live
                self.losses.pop(node, None)
                self.apply(life.on_launched, node, has_disk=has_disk)
                status = await self.lines.follow(live)
                virtual.tear_seed = live.faults.tear_seed
                logger.info("node%d exited with status %d", node, status)
            if live.tails:
                await hosts.restore_tails(node, live.tails, live.faults)
        except (OSError, SsiError) as error:
            if member.is_pending:
                self.apply(life.on_launch_failed, node, _explain_launch(node, error))
                return
            logger.exception("node%d", node)
        live = self.nodes[node]
        loss = live.explain_end(status, self.place.driver_log(node))
        # The console's log may be long, and only a start needs it.
        boot_failure = live.explain_failed_boot(self.place) if self.state.starts else ""
        self.apply(life.on_ended, member, loss, boot_failure)


def _explain_launch(node: int, error: OSError | SsiError) -> SsiError:
    if isinstance(error, SsiError):
        return error
    return SsiError(f"node{node} cannot be started: {error}")


async def _fail(error: Exception) -> None:
    raise error
