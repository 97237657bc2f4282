# SPDX-License-Identifier: GPL-2.0-or-later
"""Fuzzes the launcher and its stand-ins as their ssid."""

from __future__ import annotations

import contextlib
import os
import socket
import struct

from fuzz.mutation import Dice
from support import sandbox
from support.ioproxies import connect_soon

CONNECTIONS = 100
START, FORGET, KEEP, END, ADOPT = range(1, 6)
LISTED = 4
IN_PLACE, FLAGS_AT = 8, 124
LAUNCHER = "/launcher.sock"


def fuzz(dice: Dice) -> None:
    """Connect to one launcher CONNECTIONS times, and send a few requests each time."""
    process = sandbox.start("/launcher", "1", "/proc/1/ns/mnt", LAUNCHER)
    stand_ins = [LAUNCHER]
    for _ in range(CONNECTIONS):
        with connect_soon(LAUNCHER, lambda: process.poll() is None) as connection:
            receive_state(connection)
            send_requests(dice, connection, stand_ins, may_end=False)
        path = dice.choice(stand_ins[-9:])
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
            if not connection.connect_ex(path):
                send_requests(dice, connection, stand_ins, may_end=path != LAUNCHER)
    receive_state(connect_soon(LAUNCHER, lambda: process.poll() is None))


def receive_state(connection: socket.socket) -> None:
    """Read the replies for a new ssid; the launcher has served the previous ssid by then."""
    while struct.unpack_from("I", connection.recv(999))[0] != LISTED:
        pass


def send_requests(
    dice: Dice, connection: socket.socket, stand_ins: list[str], *, may_end: bool
) -> None:
    """Send requests. Each descriptor is a listening socket, as a stand-in needs one."""
    for _ in range(dice.randint(1, 6)):
        server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        server.bind(f"/stand-in{len(stand_ins)}")
        server.listen()
        stand_ins.append(server.getsockname())
        kind = dice.pick(START, START, START, START, FORGET, KEEP, END, ADOPT)
        packet = struct.pack("I64s", kind, b"%d" % dice.randrange(200))
        fds, file = [server.fileno()] * dice.pick(1, 1, 1, 0, 3, 70), os.memfd_create("details")
        fixed, details = make_start(dice, len(fds))
        if kind == START and (len(details) > 3000 or dice.random() < 0.2):
            os.write(file, details)
            fds, details = [file, *fds], b""
        packet = bytearray(dice.mutate(packet + dice.mutate(fixed) + details[:3000], 0.1))
        if not may_end and len(packet) > FLAGS_AT:
            packet[FLAGS_AT] &= ~IN_PLACE
        if may_end or not packet.startswith(struct.pack("I", END)):
            # The launcher closes the connection after a malformed request.
            with contextlib.suppress(ConnectionError):
                socket.send_fds(connection, [packet], fds)
        server.close()
        os.close(file)


def make_start(dice: Dice, fds: int) -> tuple[bytes, bytes]:
    """Return struct launcher_start without its head, and the details."""
    argv = dice.pick([], [b"true"], [b"/bin/true", b"a"], [b"/missing"])
    variables = [b"PATH=/bin", b"A=" + dice.payload().hex().encode()][: dice.randrange(3)]
    limits, groups, user = dice.pick(0, 0, 1, 2), dice.randrange(3), dice.pick(0, sandbox.USER)
    fixed = struct.pack(
        "=iQQqi5IiIi6I4x",
        dice.pick(0, 0, 2000 + dice.randrange(99)),
        dice.edge(64),
        dice.edge(64),
        dice.edge(63),
        dice.edge(31),
        user,
        user,
        user,
        user,
        0o22,
        dice.randrange(3),
        dice.pick(0, 0, dice.randrange(32)),
        dice.pick(-1, 0),
        dice.pick(0, 9),
        limits,
        groups,
        fds,
        len(argv),
        len(variables),
    )
    numbers = struct.pack("QQ", 99, 99) * limits + struct.pack("I", user) * groups
    numbers += b"".join(struct.pack("I", dice.randrange(9)) for _ in range(fds))
    strings = b"\0".join([*argv, *variables, dice.pick(b"/", b"/", b"/dev", b"/missing"), b""])
    return fixed, dice.mutate(numbers + strings)
