# SPDX-License-Identifier: GPL-2.0-or-later
"""The messages between the supervisor and an agent. Both always have the same version."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Literal

from ssi.common.errors import NodeLost
from ssi.common.line import Line
from ssi.common.nodes import NodeNumber
from ssi.common.tagged import Tagged
from ssi.common.wire import Message
from ssi.host.net.faults import Faults
from ssi.host.nodes.activity import Activity
from ssi.host.nodes.choice import DriverChoice

GREETING = b"ssi: the agent listens\n"
"""Marks the end of whatever the user's shell prints at login."""

PIECE_BYTES = 64 * 1024
PULSE_S = 1.0
HOST_SILENT_S = 15
SUPERVISOR_SILENT_S = 30

Stored = str
"""The name of a file in the store."""
Channel = Literal["console", "line", "fence", "streams"]


# -- requests, which the agent answers in their order --------------------------------------------


class CheckHost(Tagged, kind="check"):
    """Fail unless the host can run more nodes; answer with the `missing` files."""

    nodes: int
    files: Sequence[Stored]
    guarded: bool = False
    cpus: int = 1
    driver: DriverChoice | None = None
    """None if no node is about to start."""


class Keep(Tagged, kind="keep"):
    """Store the pieces received since the last Keep or CheckHost under this name."""

    name: Stored


class OpenSwitch(Tagged, kind="open"):
    """Start the switch; answer with the host's `cpus`, and the `socket` that accepts the trunk."""

    switch: Stored
    cpus_each: int
    driver: DriverChoice


class SetFaults(Tagged, kind="faults"):
    """Replace the switch's faults."""

    faults: Faults
    network: int


class SetPaused(Tagged, kind="paused"):
    """Stop or continue all kernels, and their clock."""

    paused: bool
    guarded: bool


class BootKernel(Tagged, kind="boot"):
    """Start a kernel; answer with its process `group`."""

    node: NodeNumber
    kernel: Stored
    ramdisk: Stored
    memory_mib: int
    swap_mib: int
    name: str
    guarded: bool
    cpus: int
    extra: tuple[str, ...]


class AgentAnswer(Tagged, kind="answer"):
    """The result of the oldest open request, or its error."""

    fields: dict[str, Any]


# -- messages without an answer ------------------------------------------------------------------


class Pulse(Tagged, kind="pulse"):
    """A heartbeat, which shows that the sender is alive."""


class FilePiece(Tagged, kind="piece"):
    """The next bytes of a file."""

    data: bytes


class Data(Tagged, kind="data"):
    """Bytes to or from a node."""

    node: NodeNumber
    channel: Channel
    data: bytes


class KillKernel(Tagged, kind="kill"):
    """Kill a node; KernelEnded follows."""

    node: NodeNumber


class SampleActivity(Tagged, kind="sample"):
    """Sample a node's activity; Sampled follows."""

    node: NodeNumber


class Sampled(Tagged, kind="sampled"):
    """A node's activity."""

    node: NodeNumber
    activity: Activity


class KernelEnded(Tagged, kind="ended"):
    """A node's last process has exited. `log` is the end of the driver's own output."""

    node: NodeNumber
    status: int
    panic: str
    log: bytes


async def relay(serial: Line, link: Line, node: int, channel: Channel) -> None:
    """Send the bytes of a serial line over the link, until the line ends."""
    while data := await serial.read():
        for start in range(0, len(data), PIECE_BYTES):
            await link.send(Data(node, channel, data[start : start + PIECE_BYTES]))


async def converse(link: Line, take: Callable[[Message], Awaitable[None]], silent_s: int) -> None:
    """Send heartbeats, and pass each message to `take` until the link closes.

    Raises NodeLost if the peer is silent. The silence is measured in our own heartbeats, so a pause
    of this host does not count against the peer.
    """
    unanswered = 0

    async def listen() -> None:
        nonlocal unanswered
        while (message := await link.receive()) is not None:
            unanswered = 0
            if not Pulse.match(message):
                await take(message)

    listening = asyncio.create_task(listen())
    try:
        while not listening.done():
            if unanswered * PULSE_S >= silent_s:
                raise NodeLost(f"no answer for {silent_s} s")
            unanswered += 1
            link.post(Pulse())
            await asyncio.wait({listening}, timeout=PULSE_S)
        listening.result()
    finally:
        listening.cancel()
