# SPDX-License-Identifier: GPL-2.0-or-later
"""A running virtual node, and the console and serial lines that connect it to its supervisor."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import socket
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Protocol

from ssi.common.line import Line
from ssi.common.wire import MAX_LINE, Value
from ssi.host.nodes.activity import Activity
from ssi.host.nodes.console import Console, PipedConsole


class Kernel(Protocol):
    """The processes of a node, on this host or on a remote host.

    Fencing depends on one rule: when `wait` or `kill` has returned, no further write of the node
    can reach a disk.
    """

    @property
    def group(self) -> int: ...
    async def wait(self) -> int: ...
    async def kill(self) -> None: ...


@dataclasses.dataclass(slots=True)
class VirtualNode:
    """A running virtual node, with its kernel, console and serial lines."""

    number: int
    process: Kernel
    read_activity: Callable[[], Activity]
    console: Console
    line: Line
    fence: Line
    streams: Line
    panic: str = ""
    """The kernel's message when the kernel panicked or hung."""
    cut_off: str = ""
    """Why a node on a remote host counts as stopped, although nobody has seen it exit."""
    tear_seed: int | None = None
    """The seed that chooses which unflushed writes the data disk keeps when the node stops."""


class Attachments(Value):
    """What connects a node to its host, besides its disks."""

    network: socket.socket
    """The node's end of its port of the switch. The driver closes it, so that the kernel has the
    only copy and the switch notices the node's death."""
    held: int
    """A descriptor that the node's processes keep open as long as they can write to a disk."""
    console_log: Path
    driver_log: Path
    servers: Collection[int] = ()
    """The process groups that serve the node's volumes."""
    name: str = ""
    """The node's host name, for messages."""


class KernelEnds(Value):
    """The descriptors that connect a kernel to its supervisor."""

    console: tuple[int, int]
    """The console's input and output."""
    line: int
    fence: int
    """The line on which the node requests the fencing of another node."""
    streams: int
    """The line that carries the streams of commands."""
    network: int

    def list_sockets(self) -> list[int]:
        """Return all the descriptors but the console's."""
        return [self.line, self.fence, self.streams, self.network]


class Wires(Value):
    """Both ends of a node's console and serial lines."""

    console: Console
    line: Line
    fence: Line
    streams: Line
    kernel_ends: KernelEnds

    def connect(self, number: int, kernel: Kernel, sample: Callable[[], Activity]) -> VirtualNode:
        """Return the node whose kernel has inherited `kernel_ends`."""
        return VirtualNode(
            number, kernel, sample, self.console, self.line, self.fence, self.streams
        )


async def wrap_socket(stack: contextlib.ExitStack, end: socket.socket) -> Line:
    """Return a Line for a connected socket, which `stack` closes."""
    reader, writer = await asyncio.open_connection(sock=end, limit=MAX_LINE)
    stack.callback(writer.transport.abort)
    return Line(reader, writer)


async def open_line(stack: contextlib.ExitStack, theirs: contextlib.ExitStack) -> tuple[Line, int]:
    """Return our end of a line, which `stack` closes, and the other end, which `theirs` closes."""
    ours, end = socket.socketpair()
    theirs.enter_context(end)
    return await wrap_socket(stack, ours), end.fileno()


async def open_wires(
    attachments: Attachments, stack: contextlib.ExitStack, theirs: contextlib.ExitStack
) -> Wires:
    """Return new wires. `stack` closes our ends, and `theirs` closes the kernel's."""
    network = theirs.enter_context(attachments.network)
    console = PipedConsole(attachments.console_log, theirs)
    stack.callback(console.close)
    line, line_end = await open_line(stack, theirs)
    fence, fence_end = await open_line(stack, theirs)
    streams, streams_end = await open_line(stack, theirs)
    ends = KernelEnds(console.kernel_ends, line_end, fence_end, streams_end, network.fileno())
    return Wires(console, line, fence, streams, ends)
