# SPDX-License-Identifier: GPL-2.0-or-later
"""Makes a node on a remote host look to the supervisor like a node on the main host."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
import time
from pathlib import Path

from ssi.common.line import Line
from ssi.host.nodes.activity import Activity, Doing
from ssi.host.nodes.console import Console
from ssi.host.nodes.node import VirtualNode, wrap_socket
from ssi.host.remote.messages import (
    PIECE_BYTES,
    Channel,
    Data,
    KernelEnded,
    KillKernel,
    SampleActivity,
    Sampled,
    relay,
)

FRESH_S = 2.0
"""If no sample arrives for this long, the node's host is assumed not to be running."""


class Proxy:
    """Represents a kernel on a remote host.

    `wait` and `kill` return only when the kernel has exited, or can never reach the cluster again.
    """

    node: VirtualNode

    def __init__(self, number: int, link: Line, driver_log: Path) -> None:
        self.group = 0
        """The process group on the remote host."""
        self._number = number
        self._link = link
        self._driver_log = driver_log
        self._ends: dict[Channel, Line] = {}
        self._ended = asyncio.Event()
        self._status: int = -signal.SIGKILL
        self._activity = Activity(Doing.HELD, 0)
        self._sampled_s = 0.0

    async def open(self, stack: contextlib.ExitStack, console_log: Path) -> None:
        """Make `node`, whose console and lines `stack` closes."""
        console = stack.enter_context(contextlib.closing(Console(console_log, self._type)))
        self.node = VirtualNode(
            self._number,
            self,
            self._read_activity,
            console,
            await self._open_line(stack, "line"),
            await self._open_line(stack, "fence"),
            await self._open_line(stack, "streams"),
        )

    async def _open_line(self, stack: contextlib.ExitStack, channel: Channel) -> Line:
        ours, theirs = [await wrap_socket(stack, end) for end in socket.socketpair()]
        self._ends[channel] = theirs
        stack.callback(asyncio.create_task(relay(theirs, self._link, self._number, channel)).cancel)
        return ours

    def _type(self, data: bytes) -> None:
        self._link.post(Data(self._number, "console", data[:PIECE_BYTES]))

    def _read_activity(self) -> Activity:
        """Return the last sample, and ask for the next."""
        self._link.post(SampleActivity(self._number))
        is_fresh = time.monotonic() < self._sampled_s + FRESH_S
        return self._activity if is_fresh else Activity(Doing.HELD, self._activity.cpu_s)

    def take(self, message: Data | Sampled | KernelEnded) -> None:
        """Handle a message from the agent."""
        match message:
            case Data(channel="console"):
                self.node.console.show(message.data)
            case Data():
                self._ends[message.channel].write(message.data)
            case Sampled():
                self._activity, self._sampled_s = message.activity, time.monotonic()
            case KernelEnded():
                self._status, self.node.panic = message.status, message.panic
                with contextlib.suppress(OSError):  # a full disk must not hide the exit
                    self._driver_log.write_bytes(message.log)
                self.end()

    def end(self) -> None:
        """Record that the kernel has exited, or can never reach the cluster again."""
        for line in self._ends.values():
            line.write_end()
        self._ended.set()

    async def wait(self) -> int:
        """Wait until the kernel has exited; return its status."""
        await self._ended.wait()
        return self._status

    async def kill(self) -> None:
        """Kill the kernel; return when it has exited."""
        if not self._ended.is_set():
            self._link.post(KillKernel(self._number))
        await self.wait()
