# SPDX-License-Identifier: GPL-2.0-or-later
"""Fuzzes the switch as its supervisor, its nodes, its uplinks and its trunks."""

from __future__ import annotations

import socket
import struct

from fuzz.mutation import Dice, exercise
from support import sandbox

STEPS = 5000
ATTACH, LINK, PUBLISH, SOURCE, SEND, ROUTE = 1, 6, 9, 10, 11, 12
CLOSED = 2
NODE, UPLINK, CLUSTER, TRUNK, TRUNK_IN = range(5)
GATEWAYS = {UPLINK: 0xFE, CLUSTER: 0xFD}
IPV4 = [bytes([192, 168, 50, host]) for host in (1, 100, 253, 254)]
IPV6 = [bytes.fromhex(prefix).ljust(16, b"\0") for prefix in ("fe80", "fd986bffc543cfa4", "fd01")]


def fuzz(dice: Dice) -> None:
    """Run one switch through STEPS random steps."""
    control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    process = sandbox.start("/switch", stdin=theirs.fileno())
    theirs.close()
    ports: dict[tuple[int, int], socket.socket] = {}
    for _ in range(STEPS):
        if not ports or dice.random() < 0.15:
            request(dice, control, ports)
            continue
        (kind, node), port = dice.choice(list(ports.items()))
        frame = make_frame(dice, GATEWAYS.get(kind, node))
        if kind != NODE:
            receiver = dice.pick(0, 0, 1, 3, 200) if kind == TRUNK_IN else 0
            frame = dice.mutate(struct.pack("!I", receiver << 24 | len(frame)) + frame, 0.01)
        exercise(dice, port, frame)
    control.close()
    assert process.wait(sandbox.TIMEOUT_S) == 0


def make_frame(dice: Dice, sender: int) -> bytes:
    """Return an Ethernet frame with ARP, IPv4 or IPv6."""
    target = dice.pick(b"\xff" * 6, *(bytes([2, 0, 0, 0, 0, to]) for to in (1, 2, 3, 253, 254)))
    protocol, ports = dice.pick(1, 6, 17), struct.pack("!HH", dice.pick(22, 53), dice.pick(22, 53))
    packet = dice.pick(
        bytes.fromhex("08060001080006040001") + bytes(16) + dice.choice(IPV4),
        struct.pack("!HB8xB2x4s4s", 0x800, 0x45, protocol, *dice.choices(IPV4, k=2)) + ports,
        struct.pack("!HB5xBx16s16s", 0x86DD, 0x60, protocol, *dice.choices(IPV6, k=2)) + ports,
    )
    return dice.mutate(target + bytes([2, 0, 0, 0, 0, sender]) + packet + dice.payload(), 0.3)


def request(
    dice: Dice, control: socket.socket, ports: dict[tuple[int, int], socket.socket]
) -> None:
    """Send one request, and wait for its answer."""
    kind = dice.pick(ATTACH, ATTACH, ATTACH, *range(14))
    port, node = dice.pick(NODE, NODE, UPLINK, CLUSTER, TRUNK, TRUNK_IN), dice.randrange(4)
    details = {
        LINK: struct.pack("4I", dice.randrange(4), dice.pick(0, 200_000), 500, dice.pick(0, 900)),
        PUBLISH: struct.pack("HHI8x", dice.pick(22, 53), dice.pick(6, 17), dice.randrange(3)),
        ROUTE: struct.pack("I12x", dice.pick(node, 1)),
        SOURCE: dice.pick(bytes(10) + b"\xff\xff" + IPV4[1], IPV6[2]),
    }.get(kind, struct.pack("I12x", dice.randrange(2)))
    packet = struct.pack("3I16s4x", kind, port, node, details)
    packet += make_frame(dice, 254) if kind == SEND else b""
    ours, theirs = socket.socketpair(type=socket.SOCK_STREAM if port else socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    with theirs:
        fds = [theirs.fileno()] * (dice.pick(1, 1, 1, 0, 2, 9) if kind == ATTACH else 0)
        # An empty packet is the end of the control socket.
        socket.send_fds(control, [dice.mutate(packet) or b"\0"], fds)
    while (report := struct.unpack_from("4I", control.recv(999)))[0] == CLOSED:
        pass
    if kind == ATTACH and not report[3]:
        ports[report[1], report[2] % 128] = ours
