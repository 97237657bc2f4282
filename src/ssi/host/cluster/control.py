# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's socket: one request a connection, its events, its answer."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import os
import socket
import struct
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from ssi.common import wire
from ssi.common.errors import ProtocolError, SsiError
from ssi.common.line import Line
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.host.cluster.losses import Loss
from ssi.host.cluster.room import explain_room
from ssi.host.cluster.sessions import Commands, run_console
from ssi.host.cluster.supervisor import LEAVE_S, Supervisor
from ssi.host.net.faults import Faults, render_faults
from ssi.host.net.published import Published

logger = logging.getLogger(__name__)

Answer = dict[str, Any]

BEGIN_S = 10.0
"""The supervisor ends unless the start request arrives within this time."""

LOOK_S = 2.0


@dataclasses.dataclass(frozen=True, slots=True)
class _Client:
    """A client that waits for an answer."""

    tell: Callable[[str], None]
    person: bool
    """Whether a user at a terminal reads the client's notices."""


class Control:
    """Serves requests to one supervisor."""

    def __init__(self, supervisor: Supervisor, started: float) -> None:
        self._supervisor = supervisor
        self._started = started
        self._begun = False
        self._commands = Commands(supervisor)
        self._clients: dict[Line, _Client] = {}
        """The clients that receive notices about the cluster."""
        self._untold: dict[int, Loss] = {}
        """The losses that no user at a terminal has seen."""
        supervisor.on_lost = self._tell_lost
        self.finished = asyncio.Event()
        """Set when the cluster is to end."""
        supervisor.on_end = self.finished.set
        self._requests: dict[str, Callable[[Line, Message], Awaitable[Answer | None]]] = {
            "start": self._start, "add": self._boot, "rm": self._rm, "stop": self._stop,
            "status": self._status, "exec": self._commands.run, "console": self._console,
            "net": self._net, "publish": self._publish, "facts": self._facts,
        }  # fmt: skip

    async def serve(self, ready: int) -> None:
        """Serve until the cluster ends; write a byte to `ready` once the socket listens."""
        path = self._supervisor.place.control
        server = await asyncio.start_unix_server(self._serve_one, path, limit=wire.MAX_LINE)
        path.chmod(0o600)
        os.write(ready, b"1")
        os.close(ready)
        # `ssi start` may have died before sending its request.
        asyncio.get_running_loop().call_later(BEGIN_S, self._end_unless_begun)
        # Not `async with`: since Python 3.12 that waits for all clients, and monitors stay.
        with contextlib.closing(server):
            await self.finished.wait()

    def _end_unless_begun(self) -> None:
        if not self._begun:
            self.finished.set()

    async def _serve_one(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = Line(reader, writer)
        try:
            _check_peer(writer.get_extra_info("socket"))
            request = await line.receive()
            if request is not None:
                await self._answer(line, request)
        except SsiError as error:
            await line.send(wire.error_message(error))
        finally:
            await line.close()

    async def _answer(self, line: Line, request: Message) -> None:
        name = wire.get_text(request, "do")
        if name not in self._requests:
            raise ProtocolError(f"unknown request {name!r:.40}")
        # A console is a user's screen, and `ssi ls` and monitors show losses themselves.
        if name not in {"console", "status", "facts"}:
            tell = self._commands.tell if name == "exec" else _tell
            client = _Client(partial(tell, line), request.get("person") is True)
            self._clients[line] = client
            if client.person:
                self._tell_earlier(client)
        try:
            answer = await self._requests[name](line, request)
        finally:
            self._clients.pop(line, None)
        if answer is not None:  # else the request's handler has sent the result
            await line.send({"is": "done", **answer})

    def tell(self, text: str) -> None:
        """Send a notice to all clients that wait for an answer."""
        for client in self._clients.values():
            client.tell(text)

    def _tell_lost(self, loss: Loss) -> None:
        if not any(client.person for client in self._clients.values()):
            self._untold[loss.node] = loss
        self.tell(str(loss))

    def _tell_earlier(self, client: _Client) -> None:
        """Report to `client`, once, the losses that no user has seen."""
        for node, loss in self._untold.items():
            if self._supervisor.losses.get(node) is loss:
                client.tell(str(loss))
        self._untold.clear()

    # -- requests ------------------------------------------------------------------------------

    async def _boot(self, line: Line, request: Message) -> Answer:
        """Start nodes while the client waits; kill these nodes if the client goes (Ctrl-C)."""
        nodes = wire.get_ints(request, "nodes", 1, MAX_NODE)
        new = sorted(set(nodes) - self._supervisor.members.keys())

        def report(node: int, phase: str) -> None:
            line.post({"is": "phase", "node": node, "phase": phase})

        booting = asyncio.create_task(self._supervisor.start(new, report))
        leaving = asyncio.create_task(line.receive())
        try:
            await asyncio.wait({booting, leaving}, return_when=asyncio.FIRST_COMPLETED)
            if not booting.done():
                booting.cancel()
            await asyncio.wait({booting})
            if not booting.cancelled():
                booting.result()
        finally:
            leaving.cancel()
        return {"nodes": new, "cancelled": booting.cancelled(), "notes": self._supervisor.notes}

    async def _start(self, line: Line, request: Message) -> Answer:
        started = False
        self._begun = True
        try:
            await self._supervisor.open_address()
            answer = await self._boot(line, request)
            started = not answer["cancelled"]
            return answer
        finally:
            if not started:
                self.finished.set()

    async def _rm(self, _: Line, request: Message) -> Answer:
        nodes = wire.get_ints(request, "nodes", 1, MAX_NODE)
        for node in nodes:
            # A lost node is gone already; only its entry in the losses is removed.
            if not self._supervisor.losses.pop(node, None):
                self._supervisor.find(node)
        await self._supervisor.crash(nodes)
        if not self._supervisor.members:
            self.finished.set()
        return {"nodes": sorted(nodes), "ends": self.finished.is_set()}

    async def _stop(self, _: Line, request: Message) -> Answer:
        within_s = wire.get_int(request, "within_s", 0, 3600) if "within_s" in request else LEAVE_S
        killed = await self._supervisor.stop(within_s=within_s)
        self.finished.set()
        return {"killed": killed}

    async def _status(self, _: Line, __: Message) -> Answer:
        members = sorted(self._supervisor.members.items())
        room = explain_room(self._supervisor.place.state)
        return {
            "id": self._supervisor.spec.id,
            "started": self._started,
            "nodes": [{**m.row(), "trouble": m.explain_trouble() or room} for _, m in members],
            "published": self._supervisor.list_published(),
            "lost": [loss.row() for _, loss in sorted(self._supervisor.losses.items())],
        }

    async def _facts(self, line: Line, _: Message) -> None:
        """Tell a monitor the host's facts whenever they change, until the monitor goes."""
        async with asyncio.TaskGroup() as group:
            telling = group.create_task(self._tell_facts(line))
            await line.read()
            telling.cancel()

    async def _tell_facts(self, line: Line) -> None:
        told = None
        while True:
            if (facts := self._list_facts()) == told:
                # No event marks that a daemon has been silent for too long.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_S):
                        await self._supervisor.changes.wait()
            else:
                await line.send(told := facts)

    def _list_facts(self) -> Message:
        members, faults = self._supervisor.members, self._supervisor.faults
        lost = {node: loss.why for node, loss in self._supervisor.losses.items()}
        troubles = {node: member.explain_trouble() for node, member in members.items()}
        return {
            "phases": {node: member.phase for node, member in members.items()},
            "troubles": lost | {node: trouble for node, trouble in troubles.items() if trouble},
            "faults": [] if faults == Faults() else render_faults(faults),
        }

    async def _console(self, line: Line, request: Message) -> Answer:
        answer = await run_console(self._supervisor, line, request)
        loss = self._supervisor.losses.get(wire.get_int(request, "node", 1, MAX_NODE))
        if answer["lost"] and loss:
            _tell(line, str(loss))
        return answer

    async def _net(self, _: Line, request: Message) -> Answer:
        if "faults" in request:
            faults = Faults.from_json(wire.get_object(request, "faults"))
            await self._supervisor.apply_faults(faults)
        return {"faults": self._supervisor.faults.to_json()}

    async def _publish(self, _: Line, request: Message) -> Answer:
        ports = [Published.from_text(text) for text in wire.get_texts(request, "ports")]
        publishing = self._supervisor.publishing
        await (publishing.remove if wire.get_flag(request, "remove") else publishing.add)(ports)
        return {"published": self._supervisor.list_published()}


def _tell(line: Line, text: str) -> None:
    line.post({"is": "notice", "text": text})


def _check_peer(peer: socket.socket) -> None:
    """Refuse other users than ours and root; the socket's folder does so too."""
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, uid, _ = struct.unpack("3i", credentials)
    if uid not in {0, os.getuid()}:
        raise SsiError("not your cluster")
