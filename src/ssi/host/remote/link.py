# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's link to the agent on one remote host. A lost link is never reopened."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost, ProtocolError, SsiError
from ssi.common.line import Line
from ssi.common.tagged import Dispatcher, Tagged
from ssi.common.wire import Message
from ssi.host.build import native
from ssi.host.net.faults import Faults
from ssi.host.net.switch import Network, Switch, SwitchLost
from ssi.host.nodes.choice import DriverChoice
from ssi.host.nodes.node import VirtualNode, wrap_socket
from ssi.host.remote import store
from ssi.host.remote.messages import (
    HOST_SILENT_S,
    PIECE_BYTES,
    AgentAnswer,
    BootKernel,
    CheckHost,
    Data,
    FilePiece,
    Keep,
    KernelEnded,
    OpenSwitch,
    Sampled,
    SetFaults,
    SetPaused,
    converse,
)
from ssi.host.remote.proxy import Proxy
from ssi.host.remote.ssh import Session, log_in

logger = logging.getLogger(__name__)

Files = Mapping[str, bytes]
"""The contents of files, by their names in the remote host's store."""


def read_files(**paths: Path) -> Files:
    """Return the files to copy, in the order of `paths`."""
    contents = {kind: path.read_bytes() for kind, path in paths.items()}
    return {store.make_name(kind, data): data for kind, data in contents.items()}


class RemoteHost:
    """The supervisor's connection to one remote host. Its methods raise SsiError."""

    _link: Line

    def __init__(self, name: str, trunk: int, switch: Switch) -> None:
        self.name = name
        self.trunk = trunk
        self.cpus = 0
        """The number of the host's CPUs; 0 until the host can run nodes."""
        self.loss: SsiError | None = None
        """Why the link was closed. By then the host's nodes are cut off for good."""
        self._switch = switch
        self._changes = Changes()
        self._copying = asyncio.Lock()
        self._answers: collections.deque[asyncio.Future[Message]] = collections.deque()
        self._proxies: dict[int, Proxy] = {}
        self._messages = Dispatcher[[], None]()
        self._messages.on(AgentAnswer, self._on_answer)
        self._messages.on(Data, self._on_node_message)
        self._messages.on(Sampled, self._on_node_message)
        self._messages.on(KernelEnded, self._on_node_message)

    async def run(self, cpus_each: int, driver: DriverChoice) -> None:
        """Open the link, and serve it until it fails, or until cancelled."""
        cause: BaseException = SsiError("the cluster has stopped")
        try:
            with contextlib.ExitStack() as stack:
                async with log_in(self.name) as session, asyncio.TaskGroup() as group:
                    self._link = await wrap_socket(stack, session.stream.dup())
                    group.create_task(self._keep_trunk(cpus_each, driver, session))
                    await converse(self._link, self._take, HOST_SILENT_S)
                    raise NodeLost(await session.explain_end())
        except* (SsiError, OSError) as errors:
            cause = errors.exceptions[0]
        finally:
            with contextlib.suppress(SwitchLost):
                await self._switch.detach_trunk(self.trunk)
            self._lose(cause)

    async def _keep_trunk(self, cpus_each: int, driver: DriverChoice, agent: Session) -> None:
        files = read_files(switch=native.program("switch"))
        await self._copy(CheckHost(0, list(files)), files, lambda _: None)
        answer = await self._ask(OpenSwitch(min(files), cpus_each, driver))
        async with log_in(self.name, wire.get_text(answer, "socket")) as session:
            fd = session.stream.fileno()
            await self._switch.attach_trunk(self.trunk, fd, fd)
            self._switch.followers.append(self._set_faults)
            try:
                for network in Network:
                    await self._switch.repeat_faults(network)
                self.cpus = wire.get_int(answer, "cpus", 1, 2**16)
                self._changes.notify()
                status = await session.process.wait()
            finally:
                self._switch.followers.remove(self._set_faults)
            raise NodeLost(await (session if status else agent).explain_end())

    def _lose(self, cause: BaseException) -> None:
        self.loss = NodeLost(str(cause), hint=getattr(cause, "hint", None))
        logger.info("host %s: %s", self.name, cause)
        while self._answers:
            self._on_answer(AgentAnswer(wire.error_message(self.loss)))
        for proxy in self._proxies.values():
            proxy.node.cut_off = f"its host {self.name} was lost: {cause}"
            proxy.end()
        self._changes.notify()

    async def _take(self, message: Message) -> None:
        self._messages.dispatch(message)

    def _on_answer(self, answer: AgentAnswer) -> None:
        if not self._answers:
            raise ProtocolError("received an answer without a request")
        if not (waiter := self._answers.popleft()).cancelled():
            waiter.set_result(answer.fields)

    def _on_node_message(self, message: Data | Sampled | KernelEnded) -> None:
        if proxy := self._proxies.get(message.node):
            proxy.take(message)

    async def _ask(self, request: Tagged) -> Message:
        if self.loss:
            raise self.loss
        self._answers.append(asyncio.get_running_loop().create_future())
        self._link.post(request)
        wire.raise_error(answer := await self._answers[-1])
        return answer

    async def _set_faults(self, faults: Faults, network: Network) -> None:
        with contextlib.suppress(SsiError):  # a lost host's switch needs no faults
            await self._ask(SetFaults(faults, network))

    async def set_paused(self, *, paused: bool, guarded: bool) -> None:
        """Stop or continue the host's kernels, if it has any."""
        if self.cpus:
            with contextlib.suppress(NodeLost):
                await self._ask(SetPaused(paused, guarded))

    async def prepare(self, check: CheckHost, files: Files, notify: Callable[[str], None]) -> None:
        """Wait until the host has passed `check`, and has received these files."""
        await self._changes.wait_for(lambda: bool(self.cpus or self.loss))
        await self._copy(check, files, notify)

    async def _copy(self, check: CheckHost, files: Files, notify: Callable[[str], None]) -> None:
        async with self._copying:
            missing = wire.get(await self._ask(check), "missing", list[str])
            wanted = {name: data for name, data in files.items() if name in missing}
            if size := sum(map(len, wanted.values())):
                notify(f"copying {size >> 20} MiB of images to {self.name}")
            for name, data in wanted.items():
                for start in range(0, len(data), PIECE_BYTES):
                    await self._link.send(FilePiece(data[start : start + PIECE_BYTES]))
                await self._ask(Keep(name))

    @contextlib.asynccontextmanager
    async def run_node(
        self, order: BootKernel, console_log: Path, driver_log: Path
    ) -> AsyncIterator[VirtualNode]:
        """Run a node on this host during the block."""
        proxy = Proxy(order.node, self._link, driver_log)
        with contextlib.ExitStack() as stack:
            await proxy.open(stack, console_log)
            self._proxies[order.node] = proxy
            stack.callback(self._proxies.pop, order.node)
            proxy.group = wire.get_int(await self._ask(order), "group", 1, 2**31)
            try:
                yield proxy.node
            finally:
                await proxy.kill()
