# SPDX-License-Identifier: GPL-2.0-or-later
"""The server for the control socket. A connection carries a request, its events and its answer."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TypeVar

from ssi.common import wire
from ssi.common.errors import NodeLost, ProtocolError, SsiError
from ssi.common.line import Line
from ssi.common.nodes import FEW
from ssi.common.tagged import Dispatcher
from ssi.common.wire import Message, Value
from ssi.host.cluster.answers import (
    ClusterStatus,
    ClusterStopped,
    ConsoleDetached,
    ControlAnswer,
    NetFaults,
    NodesBooted,
    NodesCrashed,
    PublishedPorts,
)
from ssi.host.cluster.date import read_date
from ssi.host.cluster.disks.space import describe_shortage
from ssi.host.cluster.losses import Loss
from ssi.host.cluster.progress import BootProgress, Remark
from ssi.host.cluster.requests import (
    Add,
    AddOn,
    Attach,
    ControlRequest,
    Discard,
    Disown,
    Exec,
    Facts,
    GetStatus,
    Net,
    Publish,
    Remove,
    Start,
    Steer,
    Stop,
)
from ssi.host.cluster.supervisor import status
from ssi.host.cluster.supervisor.decisions.machine import on_faults
from ssi.host.cluster.supervisor.decisions.starting import StartCancelled, find_joiners
from ssi.host.cluster.supervisor.modes import Mode
from ssi.host.cluster.supervisor.owner import OwnerWatch
from ssi.host.cluster.supervisor.pausing import USER
from ssi.host.cluster.supervisor.publishing import Publishing
from ssi.host.cluster.supervisor.sessions import run_console
from ssi.host.cluster.supervisor.streamline import send_loss, send_packet_notice
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.cluster.supervisor.testbed import TestBedServer
from ssi.host.net.faults import Faults, render_faults
from ssi.host.net.published import CLUSTER, Published, select_published
from ssi.host.processes import read_peer
from ssi.monitor.access import HostFacts

E = TypeVar("E", bound=SsiError)

BEGIN_S = 10.0
"""The supervisor exits unless the start request arrives within this time."""

LEAVE_S = 20.0
POLL_S = 2.0
STEPS = {"ring": "have booted", "locks": "have joined, and are mounting the root file system"}
"""The phases whose progress a large start reports."""
IMMEDIATE = GetStatus.KIND, Facts.KIND, Disown.KIND, Discard.KIND
"""The requests for which no node has to run."""


class _Requester(Value):
    """A client that waits for an answer."""

    notify: Callable[[str], None]
    person: bool
    """Whether a user at a terminal reads the client's messages."""


class ControlServer:
    """Serves the requests to one supervisor.

    A boot in progress is cancelled if its client disconnects. The supervisor exits if its first
    start fails. A lost node counts as unreported until a user at a terminal has been told.
    """

    def __init__(self, supervisor: Supervisor, publishing: Publishing, mode: Mode) -> None:
        self._mode = mode
        self._supervisor = supervisor
        self._state = supervisor.state
        self._kind = supervisor.spec.kind
        self._names = supervisor.spec.names
        self._publishing = publishing
        self._started = read_date()
        # `ssi start` may have died before sending its request.
        self._deadline = asyncio.get_running_loop().call_later(BEGIN_S, supervisor.finished.set)
        self._clients: dict[Line, _Requester] = {}
        """The clients that receive messages about the cluster."""
        self._spared: set[Line] = set()
        """The clients whose boots continue without them, because the cluster is kept."""
        self._unreported: dict[int, Loss] = {}
        """The losses that no user at a terminal has seen."""
        supervisor.on_lost = self._on_lost
        self._requests = Dispatcher[[Line], Awaitable[ControlAnswer | None]](ControlRequest.TAG)
        self._requests.on(Start, self._start)
        self._requests.on(Add, self._add)
        self._requests.on(AddOn, self._add)
        self._requests.on(Remove, self._rm)
        self._requests.on(Stop, self._stop)
        self._requests.on(GetStatus, self._status)
        self._requests.on(Exec, self._exec)
        self._requests.on(Attach, self._console)
        self._requests.on(Net, self._net)
        self._requests.on(Publish, self._publish)
        self._requests.on(Facts, self._facts)
        self._requests.on(Disown, self._disown)
        self._requests.on(Discard, self._discard)
        self._testbed = TestBedServer(supervisor, self._requests)
        self.owner = OwnerWatch(supervisor.spec.owner, supervisor.finished)

    async def serve(self, ready: int) -> None:
        """Serve until the cluster ends; write a byte to `ready` once the socket listens."""
        path = self._supervisor.place.control
        server = await asyncio.start_unix_server(self._serve_one, path, limit=wire.MAX_LINE)
        path.chmod(0o600)
        os.write(ready, b"1")
        os.close(ready)
        # Not `async with`: since Python 3.12 that waits for all clients, and monitors stay
        # connected.
        with contextlib.closing(server):
            await self._supervisor.finished.wait()

    async def _serve_one(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = Line(reader, writer)
        try:
            pid = _check_peer(writer.get_extra_info("socket"))
            request = await line.receive()
            if request is not None:
                takes_time = wire.get_text(request, ControlRequest.TAG) not in IMMEDIATE
                with self._mode.serving(pid, takes_time=takes_time):
                    await self.answer(line, request)
        except SsiError as error:
            await line.send(wire.error_message(self._rename(error)))
        finally:
            await line.close()

    def _rename(self, error: E) -> E:
        """Return an error whose message calls the nodes by their host names."""
        error.args = (self._names.rename(str(error)),)
        return error

    async def answer(self, line: Line, request: Message) -> None:
        """Carry out a request, and send the answer; raises SsiError."""
        name = wire.get_text(request, ControlRequest.TAG)
        if not self._requests.handles(request):
            raise ProtocolError(f"unknown request {name!r:.40}")
        # A console is a user's screen, and `ssi ls` and monitors show losses themselves.
        if name not in {Attach.KIND, GetStatus.KIND, Facts.KIND, Steer.KIND}:
            notify = send_packet_notice if name == Exec.KIND else _send_notice
            client = _Requester(partial(notify, line), request.get("person") is True)
            self._clients[line] = client
            if client.person:
                self._report_earlier(client)
        try:
            answer = await self._requests.dispatch(request, line)
        finally:
            self._clients.pop(line, None)
        if answer is not None:  # else the request's handler has sent the result
            await line.send(answer)

    def notify(self, text: str) -> None:
        """Send a message to all clients that wait for an answer."""
        for client in self._clients.values():
            client.notify(self._names.rename(text))

    def _on_lost(self, loss: Loss) -> None:
        if not any(client.person for client in self._clients.values()):
            self._unreported[loss.node] = loss
        self.notify(str(loss))

    def _report_earlier(self, client: _Requester) -> None:
        """Report to `client`, once, the losses that no user has seen."""
        for node, loss in self._unreported.items():
            if self._supervisor.losses.get(node) is loss:
                client.notify(self._names.rename(str(loss)))
        self._unreported.clear()

    # -- requests ------------------------------------------------------------------------------

    async def _add(self, request: Add, line: Line) -> NodesBooted:
        self._supervisor.pausing.refuse()
        if request.ssh_agent:
            os.environ["SSH_AUTH_SOCK"] = request.ssh_agent
        hosts = dict.fromkeys(request.nodes, request.host) if isinstance(request, AddOn) else {}
        for node, live in self._supervisor.nodes.items():
            if hosts.get(node, live.host) != live.host:
                raise SsiError(
                    f"node{node} is already running on {live.host}",
                    hint=f"first run `ssi stop {self._supervisor.spec.id} {node}`",
                )
        return await self._boot(request.nodes, hosts, line)

    async def _boot(
        self, nodes: Sequence[int], hosts: Mapping[int, str], line: Line
    ) -> NodesBooted:
        """Start nodes while the client waits; kill them if the client disconnects (Ctrl-C)."""
        supervisor = self._supervisor
        new = sorted(set(nodes) - supervisor.nodes.keys())
        passed = dict.fromkeys(STEPS, 0)

        def report(node: int, phase: str) -> None:
            if phase in passed and node in new and len(new) > FEW:
                passed[phase] += 1
                if passed[phase] % FEW == 0 or passed[phase] == len(new):
                    _send_notice(line, f"{passed[phase]} of {len(new)} nodes {STEPS[phase]}")
            line.post(BootProgress(node, phase))

        wanted = {node: hosts.get(node) or supervisor.hosts.name_of(node) for node in new}
        preparing = asyncio.create_task(
            supervisor.hosts.prepare(wanted, partial(_send_notice, line))
        )
        leaving = asyncio.create_task(self._wait_for_disconnect(line))
        leaving.add_done_callback(lambda _: preparing.cancel())
        failed: list[int] | None = None
        supervisor.lines.watchers.append(report)
        try:
            await asyncio.wait({preparing})
            if not preparing.cancelled():
                preparing.result()
                claimed = find_joiners(self._state).intersection(nodes)
                with contextlib.suppress(StartCancelled):
                    own = await supervisor.start(new, leaving)
                    missing = await supervisor.wait_joined(claimed, leaving)
                    for node in sorted(missing):
                        _send_notice(line, f"node{node} did not come up in the earlier start")
                    failed = sorted({*own, *missing})
        finally:
            supervisor.lines.watchers.remove(report)
            leaving.cancel()
        return NodesBooted(
            nodes=sorted(set(new).difference(failed or [])),
            failed=failed or [],
            cancelled=failed is None,
            notes=supervisor.hosts.notes,
        )

    async def _wait_for_disconnect(self, line: Line) -> None:
        await line.receive()
        if line in self._spared:
            await self._supervisor.finished.wait()

    async def _start(self, request: Start, line: Line) -> NodesBooted:
        started = False
        self._deadline.cancel()
        try:
            if self._kind.has_cluster_address:
                await self._publishing.open(select_published(self._state.spec.publish, CLUSTER))
            answer = await self._boot(request.nodes, request.hosts or {}, line)
            started = not answer.cancelled
            return answer
        finally:
            if not started:
                self._supervisor.finished.set()

    async def _rm(self, request: Remove, _: Line) -> NodesCrashed:
        self._supervisor.pausing.refuse(unless=USER)
        for node in request.nodes:
            # A lost node is gone already; only its entry in the losses is removed.
            if not self._supervisor.losses.pop(node, None):
                self._supervisor.find(node)
        await self._testbed.prepare_crash(request.nodes)
        await self._supervisor.crash(request.nodes)
        if waits := status.explain_unserved(self._state):
            self.notify(waits)
        if not self._supervisor.nodes and not request.stays:
            self._supervisor.finished.set()
        return NodesCrashed(sorted(request.nodes), ends=self._supervisor.finished.is_set())

    async def _stop(self, request: Stop, _: Line) -> ClusterStopped:
        self._supervisor.pausing.refuse(unless=USER)
        await self._supervisor.pausing.release(USER)
        timeout_s = LEAVE_S if request.within_s is None else request.within_s
        killed = await self._supervisor.stop(timeout_s=timeout_s)
        self._supervisor.finished.set()
        return ClusterStopped(killed)

    async def _disown(self, _: Disown, __: Line) -> ControlAnswer:
        self.owner.forget()
        self._spared = {*self._clients}
        for live in self._supervisor.nodes.values():
            live.streams.spare()
        return ControlAnswer()

    async def _discard(self, _: Discard, __: Line) -> ControlAnswer:
        self.owner.abandon()
        return ControlAnswer()

    async def _status(self, _: GetStatus, __: Line) -> ClusterStatus:
        nodes = sorted(self._supervisor.nodes.items())
        full_disk = describe_shortage(self._supervisor.place.state)
        return ClusterStatus(
            id=self._supervisor.spec.id,
            started=self._started,
            owner=self.owner.pid,
            separate=self._kind.separate,
            paused=self._supervisor.pausing.explain(),
            nodes=[status.describe_node(self._state, live, full_disk) for _, live in nodes],
            published=status.list_published(self._state, self._publishing.ports),
            lost=[loss for _, loss in sorted(self._supervisor.losses.items())],
        )

    async def _facts(self, _: Facts, line: Line) -> None:
        """Send a monitor the host's facts whenever they change, until it disconnects."""
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(self._send_facts(line))
            await line.read()
            sending.cancel()

    async def _send_facts(self, line: Line) -> None:
        sent = None
        while True:
            if (facts := self._list_facts()) == sent:
                # Poll, because no event occurs when a daemon has been silent for too long.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._supervisor.changes.wait()
            else:
                await line.send(sent := facts)

    def _list_facts(self) -> HostFacts:
        nodes, faults = self._supervisor.nodes, self._state.faults
        injected = self._testbed.injected
        lost = {node: loss.why for node, loss in self._supervisor.losses.items()}
        troubles = {node: status.explain_trouble(self._state, live) for node, live in nodes.items()}
        networks = {"interconnect": faults.dump()} if self._kind.has_interconnect else {}
        return HostFacts(
            phases={node: live.member.stage.shown for node, live in nodes.items()},
            troubles=lost | {node: trouble for node, trouble in troubles.items() if trouble},
            faults=[*_describe(faults), *map(self._names.rename, injected.render())],
            networks={**networks, "test": injected.network.dump()},
            paused=self._supervisor.pausing.explain(),
            hosts=self._supervisor.hosts.list_names(),
            events=[*self._testbed.timeline.events],
            separate=self._kind.separate,
        )

    async def _exec(self, request: Exec, line: Line) -> None:
        """Run a command. After the request, both sides send packets."""
        try:
            live = self._supervisor.find(request.node)
        except NodeLost as error:
            send_loss(line, self._rename(error))
        else:
            if paused := self._supervisor.pausing.explain():
                send_packet_notice(line, f"the command is waiting because the cluster is {paused}")
            await live.streams.run(line)

    async def _console(self, request: Attach, line: Line) -> ConsoleDetached:
        answer = await run_console(self._supervisor, request, line)
        loss = self._supervisor.losses.get(request.node)
        if answer.lost and loss:
            _send_notice(line, str(loss))
        return answer

    async def _net(self, request: Net, _: Line) -> NetFaults:
        if not self._kind.has_interconnect:
            raise SsiError("standalone nodes have no interconnect", hint="use `ssi fault`")
        if (faults := request.faults) is not None:
            await self._supervisor.switch.apply(faults)
            self._testbed.timeline.add_faults(0, _describe(self._state.faults), _describe(faults))
            self._supervisor.apply(on_faults, faults)
        return NetFaults(self._state.faults)

    async def _publish(self, request: Publish, _: Line) -> PublishedPorts:
        ports = [Published.from_text(text) for text in request.ports]
        if ports and not self._kind.has_cluster_address:
            raise SsiError(
                "standalone nodes have no cluster address",
                hint="forward a port to one node with `ssi start -p PORT@NODE`",
            )
        await (self._publishing.remove if request.remove else self._publishing.add)(ports)
        return PublishedPorts(status.list_published(self._state, self._publishing.ports))


def _describe(faults: Faults) -> list[str]:
    return render_faults(faults) if faults != Faults() else []


def _send_notice(line: Line, text: str) -> None:
    line.post(Remark(text))


def _check_peer(peer: socket.socket) -> int:
    """Return the client's PID. Refuse all users except ours and root, as the directory does too."""
    pid, uid = read_peer(peer)
    if uid not in {0, os.getuid()}:
        raise SsiError("the cluster belongs to another user")
    return pid
