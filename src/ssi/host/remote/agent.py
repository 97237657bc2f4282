# SPDX-License-Identifier: GPL-2.0-or-later
"""The agent, which runs the kernels and the switch on a remote host. It makes no decisions."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import tempfile
from collections.abc import Awaitable
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.line import Line
from ssi.common.tagged import Dispatcher
from ssi.common.wire import Message
from ssi.host.build import native
from ssi.host.capacity import check_room
from ssi.host.checks import require
from ssi.host.drivers import make_driver
from ssi.host.net.switch import Network, PortKind, Switch
from ssi.host.nodes.console import BEHIND
from ssi.host.nodes.driver import Runner
from ssi.host.nodes.node import Attachments, VirtualNode
from ssi.host.nodes.specs import NodeSpec
from ssi.host.probes import try_command
from ssi.host.processes import send_kill
from ssi.host.remote import store
from ssi.host.remote.messages import (
    PIECE_BYTES,
    SUPERVISOR_SILENT_S,
    AgentAnswer,
    BootKernel,
    CheckHost,
    Data,
    FilePiece,
    Keep,
    KernelEnded,
    KillKernel,
    OpenSwitch,
    SampleActivity,
    Sampled,
    SetFaults,
    SetPaused,
    converse,
    relay,
)


class Agent:
    """Carries out one supervisor's requests. A cleanup process kills what it leaves behind."""

    _switch: Switch
    _runner: Runner

    def __init__(self, link: Line, directory: Path, group: asyncio.TaskGroup) -> None:
        self._link = link
        self._directory = directory
        self._group = group
        self._nodes: dict[int, VirtualNode] = {}
        self._pieces: list[bytes] = []
        self._requests = Dispatcher[[], Awaitable[Message | None]]()
        self._requests.on(CheckHost, self._check)
        self._requests.on(Keep, self._keep)
        self._requests.on(OpenSwitch, self._open)
        self._requests.on(SetFaults, self._set_faults)
        self._requests.on(SetPaused, self._set_paused)
        self._requests.on(BootKernel, self._boot)
        self._others = Dispatcher[[], None]()
        self._others.on(FilePiece, lambda piece: self._pieces.append(piece.data))
        self._others.on(Data, self._on_node_message)
        self._others.on(KillKernel, self._on_node_message)
        self._others.on(SampleActivity, self._on_node_message)

    async def run(self) -> None:
        """Serve requests until the link closes; raises SsiError if the supervisor is silent."""
        await converse(self._link, self._take, SUPERVISOR_SILENT_S)

    async def _take(self, message: Message) -> None:
        if self._others.handles(message):
            self._others.dispatch(message)
            return
        try:
            fields = await self._requests.dispatch(message)
        except SsiError as error:
            fields = wire.error_message(error)
        except OSError as error:
            fields = wire.error_message(SsiError(str(error)))
        self._link.post(AgentAnswer(fields or {}))

    def _on_node_message(self, message: Data | KillKernel | SampleActivity) -> None:
        if not (node := self._nodes.get(message.node)):
            return
        match message:
            case KillKernel():
                send_kill(node.process.group)
            case SampleActivity():
                self._link.post(Sampled(node.number, node.read_activity()))
            case Data(channel="console"):
                node.console.type(message.data)
            case Data():
                getattr(node, message.channel).write(message.data)

    async def _set_faults(self, request: SetFaults) -> None:
        await self._switch.apply(request.faults, Network(request.network))

    async def _set_paused(self, request: SetPaused) -> None:
        if request.paused:
            kernels = [node.process.group for node in self._nodes.values()]
            await self._runner.pause(kernels, guarded=request.guarded)
        else:
            await self._runner.resume()

    async def _check(self, request: CheckHost) -> Message:
        self._pieces.clear()
        check_room(request.nodes, len(self._nodes))
        if request.driver:
            checks = make_driver(request.driver).examine_host(
                guarded=request.guarded, cpus=request.cpus
            )
            await asyncio.to_thread(require, checks)
        missing = [name for name in request.files if not await asyncio.to_thread(store.has, name)]
        return {"missing": missing}

    async def _keep(self, request: Keep) -> None:
        data, self._pieces = b"".join(self._pieces), []
        await asyncio.to_thread(store.keep, request.name, data)

    async def _open(self, request: OpenSwitch) -> Message:
        stack, path = contextlib.AsyncExitStack(), os.fspath(self._directory / "trunk")
        program = store.directory() / request.switch
        if failure := await asyncio.to_thread(try_command, os.fspath(program), "--check"):
            raise SsiError(
                f"the programs of the main host do not run on this host: {failure}",
                hint="a remote host needs a C library that is at least as new as the main host's",
            )
        self._switch = await stack.enter_async_context(Switch.running(program))
        self._runner = make_driver(request.driver).open_runner(request.cpus_each, native.program)
        listener = stack.enter_context(socket.create_server(path, family=socket.AF_UNIX))
        self._group.create_task(self._keep_trunk(stack, listener))
        self._group.create_task(self._runner.watch())
        return {"socket": path, "cpus": len(os.sched_getaffinity(0))}

    async def _keep_trunk(self, stack: contextlib.AsyncExitStack, listener: socket.socket) -> None:
        """Attach the second ssh session's pipes to the switch; raise SsiError when they close."""
        async with stack:
            listener.setblocking(False)
            holder, _ = await asyncio.get_running_loop().sock_accept(listener)
            stack.enter_context(holder).setblocking(True)
            _, (reading, writing), *_ = await asyncio.to_thread(socket.recv_fds, holder, 1, 2)
            await self._switch.attach_trunk(0, reading, writing)
            holder.send(b"\n")
            while (await self._switch.wait_closed()).kind is PortKind.NODE:
                pass
        raise SsiError("the connection between the hosts' network switches was closed")

    async def _boot(self, order: BootKernel) -> Message:
        log = self._directory / f"{order.name}.log"
        async with contextlib.AsyncExitStack() as stack:
            # An unnamed file disappears even after a power failure.
            swap = stack.enter_context(tempfile.TemporaryFile(dir=store.directory()))  # noqa: SIM115
            swap.truncate(order.swap_mib << 20)
            spec = NodeSpec(
                node=order.node,
                kernel=store.directory() / order.kernel,
                ramdisk=store.directory() / order.ramdisk,
                root=None,
                swap=Path(f"/proc/self/fd/{swap.fileno()}"),
                memory_mib=order.memory_mib,
                name=order.name,
                directory=self._directory,
                guarded=order.guarded,
                cpus=order.cpus,
                extra=order.extra,
            )
            network = await self._switch.attach(order.node)
            stack.push_async_callback(self._switch.detach, order.node)
            attachments = Attachments(network, swap.fileno(), Path(os.devnull), log)
            node = await stack.enter_async_context(self._runner.run_node(spec, attachments))
            self._nodes[order.node] = node
            self._group.create_task(self._live(node, stack.pop_all(), log))
        return {"group": node.process.group}

    async def _live(self, node: VirtualNode, stack: contextlib.AsyncExitStack, log: Path) -> None:
        dropped = 0

        def show(data: bytes) -> None:
            nonlocal dropped
            if self._link.waiting() >= BEHIND:
                dropped += len(data)
                return
            if dropped:
                data = b"\r\n[ssi: the slow link has dropped %d bytes]\r\n" % dropped + data
            dropped = 0
            self._link.post(Data(node.number, "console", data))

        show(node.console.past)
        node.console.watchers.add(show)
        async with stack, asyncio.TaskGroup() as group:
            group.create_task(relay(node.line, self._link, node.number, "line"))
            group.create_task(relay(node.fence, self._link, node.number, "fence"))
            group.create_task(relay(node.streams, self._link, node.number, "streams"))
            status = await node.process.wait()
            del self._nodes[node.number]
        self._link.post(
            KernelEnded(node.number, status, node.panic, log.read_bytes()[-PIECE_BYTES:])
        )
        log.unlink()
