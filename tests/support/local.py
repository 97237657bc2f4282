# SPDX-License-Identifier: GPL-2.0-or-later
"""The local server with a cluster behind it, run beside a test that calls it as programs do."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import os
import socket
import threading
import types
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, cast

from ssi.common import frames
from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.changes import Changes
from ssi.node.base.listening import open_listener
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import NodeState
from ssi.node.daemon.commands import every  # noqa: F401 - declares the commands
from ssi.node.daemon.commands.command import Invocation, serve_commands
from ssi.node.userland.local import CommandHandler, LocalServer


class SmallCluster:
    """A cluster whose state only the test sets."""

    def __init__(self, *up: int, node: int = 1) -> None:
        self.node = node
        self.state = State()
        self.changes = Changes()
        for number in up:
            self.move(number, "UP", "joined")

    def move(self, node: int, state: str, cause: str) -> None:
        """Have `node` go to `state`."""
        view = self.state.view
        time = 1_700_000_001.25 + view.last
        view = view.move(node, NodeState(state), "boot", time, cause)
        self.state = dataclasses.replace(self.state, view=view)
        self.changes.notify()

    async def commit_state(self, node: int, state: str, cause: str, *, timeout_s: float) -> None:
        """Commit the state at once."""
        assert timeout_s
        self.move(node, state, cause)


@dataclasses.dataclass
class Serving:
    """A server that runs in a thread of its own."""

    directory: Path
    server: LocalServer
    cluster: SmallCluster
    loop: asyncio.AbstractEventLoop

    def call[T](self, function: Callable[[], T]) -> T:
        """Call `function` where the server runs."""

        async def run() -> T:
            return function()

        return self.wait(run())

    def wait[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Wait for `coroutine`, run where the server runs."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(10)

    def connect(self) -> socket.socket:
        """Return a connection."""
        line = socket.socket(socket.AF_UNIX)
        line.settimeout(10)
        line.connect(os.fspath(self.directory / frames.SOCKET_NAME))
        return line

    def ask(self, *argv: str) -> tuple[int, str, str]:
        """Return status, output and error of `argv`."""
        with self.connect() as line:
            line.sendall(frames.encode_call(argv))
            return read_answer(line)


def read_frame(line: socket.socket) -> tuple[int, bytes]:
    """Return kind and bytes of the next frame; EOFError at the end."""
    kind, length = frames.parse_head(_read(line, frames.HEAD.size))
    return kind, _read(line, length)


def _read(line: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        more = line.recv(length - len(data))
        if not more:
            raise EOFError
        data += more
    return data


def read_answer(line: socket.socket) -> tuple[int, str, str]:
    """Return status, output and error of the request on `line`."""
    written = {kind: bytearray() for kind in frames.Reply}
    while True:
        kind, data = read_frame(line)
        written[frames.Reply(kind)] += data
        if kind == frames.Reply.END:
            out, error = (written[kind] for kind in (frames.Reply.STDOUT, frames.Reply.STDERR))
            return data[0], out.decode(), error.decode()


@contextlib.contextmanager
def serving(
    directory: Path,
    cluster: SmallCluster | None = None,
    space: object = None,
    **applets: CommandHandler,
) -> Iterator[Serving]:
    """Serve `applets` and those of `cluster` in `directory`."""
    server = LocalServer(open_listener(directory))
    cluster = cluster or SmallCluster(1, 2)
    settings = types.SimpleNamespace(cluster="small", addresses=(CLUSTER_ADDRESS,))
    image = types.SimpleNamespace(space=space, leveller=None)
    parts = cast("Any", (settings, cluster, None, space, None, None, None, image))
    serve_commands(server, functools.partial(Invocation, *parts))
    for name, applet in applets.items():
        server.serve(name, applet)
    ready: list[tuple[asyncio.AbstractEventLoop, asyncio.Task[None]]] = []
    up = threading.Event()

    async def run() -> None:
        task = asyncio.create_task(server.run())
        await asyncio.sleep(0)
        ready.append((asyncio.get_running_loop(), task))
        up.set()
        with contextlib.suppress(asyncio.CancelledError):
            await task

    thread = threading.Thread(target=lambda: asyncio.run(run()))
    thread.start()
    up.wait(10)
    loop, task = ready[0]
    try:
        yield Serving(directory, server, cluster, loop)
    finally:
        loop.call_soon_threadsafe(task.cancel)
        thread.join(10)
    assert not thread.is_alive()
