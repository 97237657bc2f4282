# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's forwarding of packets between a node and the clients of its commands."""

from __future__ import annotations

import asyncio
import signal
from unittest.mock import Mock

from ssi.common import packets, wire
from ssi.common.hostmessages import ResetStreams
from ssi.common.packets import Kind, Packet, Parser
from ssi.host.cluster.supervisor.streamline import PacketRelay

MARK = b"m" * packets.MARK_BYTES


def make_line(*incoming: bytes) -> Mock:
    """Return a line that reads `incoming`, and writes to its `written`."""
    queue, written = asyncio.Queue[bytes](), bytearray()
    for data in incoming:
        queue.put_nowait(data)
    return Mock(read=queue.get, written=written, write=written.extend)


def run_one(*, from_client: list[bytes], from_node: bytes) -> tuple[Mock, list[Packet]]:
    """Run a command that comes before the mark; return the node, and the client's packets."""
    node = Mock(number=3, streams=make_line(MARK + from_node))
    client = make_line(packets.encode_run(["true"], {}), *from_client)

    async def run() -> None:
        line = PacketRelay(node)
        asyncio.get_running_loop().call_later(0.01, line.begin, MARK)
        await line.run(client)
        await asyncio.sleep(0.02)

    asyncio.run(run())
    return node, Parser().feed(client.written)


def test_a_client_gets_the_packets_of_its_command_up_to_the_last() -> None:
    own = [Packet(Kind.STDOUT, 1, b"out"), Packet(Kind.ENDED, 1, b"{}")]
    sent = [Packet(Kind.STDOUT, 2, b"foreign"), *own, Packet(Kind.STDOUT, 1, b"late")]
    node, received = run_one(from_client=[], from_node=b"".join(map(Packet.encode, sent)))
    assert received == own
    asked = Packet(Kind.ARGV, 1, b"true\0").encode() + Packet(Kind.RUN, 1, b"{}").encode()
    assert node.streams.written == MARK + asked


def test_the_command_of_a_client_that_goes_is_hung_up() -> None:
    node, _ = run_one(from_client=[b""], from_node=b"")
    hangup = packets.encode_numbers(Kind.SIGNAL, signal.SIGHUP, number=1)
    assert node.streams.written.endswith(hangup)


def test_nonsense_ends_the_commands_and_resets_the_line() -> None:
    node, (ended,) = run_one(from_client=[], from_node=b"this is no packet")
    assert wire.decode(ended.data)["message"] == "node3 was lost while the command ran"
    node.line.post.assert_called_once_with(ResetStreams())
