# SPDX-License-Identifier: GPL-2.0-or-later
"""Compare the uplink with passt: throughput and round trip between a UML kernel and the host.

The benchmark runs in its own network namespace, in which nodes can reach an address of the host.
It needs Debian's package passt.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from bench.network import Bench, figures, make_initrd, running_node, wait_word
from bench.rows import count_rounds, report
from ssi.common import addresses
from ssi.host.build.artifacts import find_artifacts
from ssi.host.net.published import LOOPBACK, Published
from ssi.host.net.switch import Switch
from ssi.host.net.uplink import uplink_of_node, uplinked
from ssi.host.uml.cmdline import wire_argument

NODE, PORT, MESSAGE, ROUND_TRIPS = 1, 5001, 64, 5000  # as in netbench.c
HOST = "10.0.0.1"
PUBLISHED = Published(LOOPBACK, 5002, PORT)
UPLINK = uplink_of_node(NODE)
CHUNK = bytes(1 << 18)

# passt wants a default route.
NAMESPACE = f"""
set -e
ip link set lo up
ip link add near type veth peer name far
ip link set far up
ip link set near up
ip address add {HOST}/24 dev near
ip route add default via 10.0.0.2
exec "$@"
"""

Side = Callable[[Switch], contextlib.AbstractAsyncContextManager[object]]


def run_ours(switch: Switch) -> contextlib.AbstractAsyncContextManager[object]:
    """Run native/uplink during the block."""
    return uplinked(switch, UPLINK, [PUBLISHED])


@contextlib.asynccontextmanager
async def run_passt(switch: Switch) -> AsyncIterator[None]:
    """Run passt during the block."""
    ours, theirs = socket.socketpair()
    with theirs:
        # passt drops the frames that do not fit, and repeats them only after seconds.
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 << 20)
        process = await asyncio.create_subprocess_exec(
            *("passt", "--foreground", "--quiet", "--ipv4-only", "--no-dhcp", "--no-map-gw"),
            *("--fd", str(theirs.fileno()), "--mtu", str(addresses.MTU)),
            *("--address", UPLINK.address, "--netmask", str(addresses.PREFIX_LENGTH)),
            *("--gateway", UPLINK.gateway, "--mac-addr", UPLINK.gateway_mac),
            *("--tcp-ports", f"{PUBLISHED.address}/{PUBLISHED.host_port}:{PORT}"),
            pass_fds=[theirs.fileno()],
            stderr=asyncio.subprocess.DEVNULL,
        )
    try:
        await switch.attach_stream(UPLINK.port, ours)
        yield
    finally:
        process.kill()
        await process.wait()


# ---- the host's end of netbench's services ----


def discard(line: socket.socket) -> int:
    """Read to the end; return the count of bytes."""
    room, count = bytearray(len(CHUNK)), 0
    while got := line.recv_into(room):
        count += got
    return count


def send_for(line: socket.socket, seconds: int) -> int:
    """Send for this long; return the count of bytes."""
    end, count = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        line.sendall(CHUNK)
        count += len(CHUNK)
    return count


def serve(listener: socket.socket, seconds: int) -> None:
    """Take the node's stream, echo its messages, and send it a stream."""
    with listener.accept()[0] as line:
        discard(line)
        line.sendall(b"\n")
    with listener.accept()[0] as line:
        line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        line.recv(1)
        while message := line.recv(MESSAGE):
            line.sendall(message)
    with listener.accept()[0] as line:
        line.recv(1)
        send_for(line, seconds)


def connect(service: bytes) -> socket.socket:
    """Connect to a service of the node, through the published port."""
    line = socket.create_connection((PUBLISHED.address, PUBLISHED.host_port))
    line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    line.sendall(service)
    return line


def measure_published(seconds: int) -> dict[str, float]:
    """Measure both streams and the round trip at the published port."""
    with connect(b"S") as line:
        start = time.monotonic()
        count = send_for(line, seconds)
        line.shutdown(socket.SHUT_WR)
        line.recv(1)
        inward = count / (time.monotonic() - start)
    with connect(b"G") as line:
        start = time.monotonic()
        outward = discard(line) / (time.monotonic() - start)
    with connect(b"E") as line:
        start = time.monotonic()
        for _ in range(ROUND_TRIPS):
            line.sendall(CHUNK[:MESSAGE])
            line.recv(MESSAGE, socket.MSG_WAITALL)
        round_trip = (time.monotonic() - start) / ROUND_TRIPS
    return {
        "published port, stream to the node": inward,
        "published port, stream from the node": outward,
        "published port, round trip": round_trip,
    }


async def measure(bench: Bench, side: Side) -> dict[str, float]:
    """Boot a node, which measures as a client of the host, and then serves."""
    async with Switch.running() as switch, side(switch):
        with socket.create_server((HOST, PORT)) as listener, await switch.attach(NODE) as wire:
            listener.settimeout(60)
            serving = asyncio.create_task(asyncio.to_thread(serve, listener, bench.seconds))
            fd = wire.fileno()
            words = wire_argument(NODE, fd)
            async with running_node(bench, NODE, words, fd=fd, host=HOST) as node:
                outgoing = await figures(node)
                _, download = await wait_word(node, "DOWNLOAD")
                await serving
                await wait_word(node, "READY")
                published = await asyncio.to_thread(measure_published, bench.seconds)
    return {
        "the node connects, stream to the node": float(download),
        "the node connects, stream from the node": outgoing.bytes_per_s,
        "the node connects, round trip": outgoing.round_trip_s,
        **published,
    }


async def run_rounds(bench: Bench, rounds: int) -> None:
    """Measure both sides in turn, and report."""
    ours, theirs = [], []
    for _ in count_rounds(rounds):
        ours.append(await measure(bench, run_ours))
        theirs.append(await measure(bench, run_passt))
    for what in ours[0]:
        unit = "µs" if what.endswith("round trip") else "MB/s"
        report(what, unit, [one[what] for one in ours], "passt", [one[what] for one in theirs])


def main() -> None:
    """Enter the namespace, measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="of each stream")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not shutil.which("passt"):
        raise SystemExit("the baseline is missing: apt-get install passt")
    if not (kernel := find_artifacts().kernel):
        raise SystemExit("there is no kernel: run `ssi build kernel`")
    if not args.inside:
        unshare = ["unshare", "--user", "--map-root-user", "--net", "sh", "-c", NAMESPACE, "sh"]
        os.execvp("unshare", [*unshare, *sys.orig_argv, "--inside"])
    with tempfile.TemporaryDirectory(prefix="ssi-bench-") as text:
        bench = Bench(kernel.resolve(), make_initrd(Path(text)), Path(text), args.seconds)
        asyncio.run(run_rounds(bench, args.rounds))


if __name__ == "__main__":
    main()
