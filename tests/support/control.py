# SPDX-License-Identifier: GPL-2.0-or-later
"""Requests that tests send straight to a supervisor, as `ssi exec` and `ssi ls` would.

The tests run thousands of commands, and a Python for each took a fifth of their time.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.common import packets, wire
from ssi.common.errors import SsiError
from ssi.common.packets import Kind, Packet, Used
from ssi.host.cluster.remote import Answers


@contextlib.contextmanager
def _asking(control: Path, request: wire.Message, timeout_s: float) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as line:
        line.settimeout(timeout_s)
        line.connect(str(control))
        line.sendall(wire.encode(request))
        yield line


def read_status(control: Path, timeout_s: float) -> wire.Message:
    """Return the supervisor's answer to `ssi ls`."""
    with _asking(control, {"do": "status"}, timeout_s) as line, line.makefile("rb") as answer:
        return wire.decode(answer.readline())


def execute(
    control: Path, node: int, argv: Sequence[str], given: bytes, timeout_s: float, *, ramdisk: bool
) -> tuple[int, str, str]:
    """Return the status and both outputs of a command; `given` fits into one packet."""
    written = {Kind.STDOUT: bytearray(), Kind.STDERR: bytearray()}
    inputs = [Packet(Kind.STDIN, 0, data).encode() for data in ([given, b""] if given else [b""])]
    try:
        with _asking(control, {"do": "exec", "node": node}, timeout_s) as line:
            run = packets.encode_run(argv, {"ramdisk": ramdisk, "counted": False})
            line.sendall(b"".join([run, *inputs]))
            ended = _follow(line, written, time.monotonic() + timeout_s)
        wire.raise_error(ended)
        status, why = 1 if ended["status"] is None else ended["status"], ended["why"]
    except TimeoutError:
        raise subprocess.TimeoutExpired(list(argv), timeout_s) from None
    except (SsiError, OSError) as error:
        status, why = getattr(error, "exit_status", 1), str(error)
    out, err = (data.decode() for data in written.values())
    return status, out, err + (f"ssi: {why}\n" if why else "")


def _follow(line: socket.socket, written: dict[Kind, bytearray], until: float) -> wire.Message:
    answers, used = Answers(), {kind: Used(kind, line.sendall) for kind in written}
    while (left_s := until - time.monotonic()) > 0:
        line.settimeout(left_s)
        for packet in answers.feed(line.recv(packets.CHUNK)):
            if packet.kind is Kind.ENDED:
                return wire.decode(packet.data)
            if packet.kind in written:
                written[packet.kind] += packet.data
                used[packet.kind].add(len(packet.data))
    raise TimeoutError
