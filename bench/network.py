# SPDX-License-Identifier: GPL-2.0-or-later
"""Compare the switch with a kernel bridge: throughput and round trip between two UML kernels.

The bridge runs in its own network namespace, and is measured twice: with the usual frames of 1500
bytes and segmentation offload, and with frames as large as the switch's.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from bench.goals import SWITCH_RATIO
from bench.rows import count_rounds, fail_goal, median_ratio, report
from ssi.common import addresses
from ssi.host.build import cpio, native
from ssi.host.build.artifacts import find_artifacts
from ssi.host.net.switch import Switch
from ssi.host.uml.cmdline import KernelSpec, kernel_argv, wire_argument

NODE_DEADLINE_S = 60


class Figures(NamedTuple):
    """The figures from one boot of two nodes."""

    bytes_per_s: float
    round_trip_s: float


class Bench(NamedTuple):
    """The settings that all boots share."""

    kernel: Path
    initrd: Path
    directory: Path
    seconds: int


# ---- nodes ----


def make_initrd(directory: Path) -> Path:
    """Return an initramfs whose /init is netbench."""
    program = directory / "netbench"
    source = Path(__file__).with_name("netbench.c")
    native.compile_program(source, program, ["-static"])
    entries = [
        cpio.make_directory("dev"),
        # The kernel opens the console as standard output of /init.
        cpio.make_character_device("dev/console", 5, 1),
        cpio.make_file("init", program.read_bytes, executable=True),
    ]
    archive = directory / "initrd"
    with archive.open("wb") as file:
        cpio.write_archive(entries, file)
    return archive


@contextlib.asynccontextmanager
async def running_node(
    bench: Bench,
    node: int,
    wire: str,
    *,
    peer: int = 0,
    prefix: Sequence[str] = (),
    fd: int = -1,
    host: str = "none",
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Boot one node; its whole process group is gone afterwards."""
    kernel = KernelSpec(
        kernel=bench.kernel,
        memory_mib=128,
        umid=f"bench{os.getpid()}-{node}",
        uml_dir=bench.directory,
        boot=[f"initrd={bench.initrd}"],
        extra=[wire, f"node={node}", f"peer={peer}", f"host={host}", f"seconds={bench.seconds}"],
    )
    argv = [*prefix, *kernel_argv(kernel)]
    process = await asyncio.create_subprocess_exec(
        *argv,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
        pass_fds=[fd] if fd >= 0 else [],
        start_new_session=True,
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()


async def wait_word(process: asyncio.subprocess.Process, word: str) -> list[str]:
    """Return the words of the line that begins with `word`."""
    assert process.stdout  # the process was started with a pipe
    seen = []
    async with asyncio.timeout(NODE_DEADLINE_S):
        while line := (await process.stdout.readline()).decode(errors="replace"):
            if line.startswith(word):
                return line.split()
            seen.append(line.strip())
    raise SystemExit(f"a node ended before it said {word}: {' / '.join(seen[-3:])}")


async def figures(client: asyncio.subprocess.Process) -> Figures:
    """Return the figures that the measuring node prints."""
    _, bytes_per_s, round_trip_us = await wait_word(client, "RESULT")
    return Figures(float(bytes_per_s), float(round_trip_us) / 1e6)


# ---- sides ----


async def measure_switch(bench: Bench) -> Figures:
    """Measure over native/switch/switch.c, with the settings that clusters have."""
    async with Switch.running() as switch, contextlib.AsyncExitStack() as stack:
        clients = []
        for node, peer in ((2, 0), (1, 2)):
            with await switch.attach(node) as wire:
                fd = wire.fileno()
                argument = wire_argument(node, fd)
                booted = running_node(bench, node, argument, peer=peer, fd=fd)
                clients.append(await stack.enter_async_context(booted))
            if not peer:
                await wait_word(clients[0], "READY")
        return await figures(clients[1])


async def measure_bridge(bench: Bench, prefix: Sequence[str], mtu: int) -> Figures:
    """Measure over taps on a kernel bridge, in the namespace that `prefix` enters."""
    for tap in ("tap1", "tap2"):
        argv = [*prefix, "ip", "link", "set", tap, "mtu", str(mtu)]
        await asyncio.to_thread(subprocess.run, argv, check=True)
    async with contextlib.AsyncExitStack() as stack:
        clients = []
        for node, peer in ((2, 0), (1, 2)):
            mac = addresses.node_mac(node)
            # gro=1: with less, the driver drops every segment the other side left whole.
            argument = f"vec0:transport=tap,ifname=tap{node},depth=64,gro=1,mtu={mtu},mac={mac}"
            booted = running_node(bench, node, argument, peer=peer, prefix=prefix)
            clients.append(await stack.enter_async_context(booted))
            if not peer:
                await wait_word(clients[0], "READY")
        return await figures(clients[1])


BRIDGE = """
set -e
ip link add br0 type bridge
ip link set br0 up
for tap in tap1 tap2; do
    ip tuntap add $tap mode tap vnet_hdr
    ip link set $tap master br0 up
done
echo ready
exec sleep infinity
"""


@contextlib.contextmanager
def bridge() -> Iterator[list[str] | None]:
    """A namespace with a bridge and two taps: the command that enters it, or None."""
    if not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        print("no /dev/net/tun for this user: without the bridge (try as root)", file=sys.stderr)
        yield None
        return
    with subprocess.Popen(
        ["unshare", "--user", "--map-root-user", "--net", "sh", "-c", BRIDGE],
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as holder:
        try:
            assert holder.stdout  # the process was started with a pipe
            if holder.stdout.readline() == b"ready\n":
                enter = ["nsenter", f"--target={holder.pid}", "--user", "--net"]
                yield [*enter, "--preserve-credentials"]
            else:
                print("no namespace with a bridge: without it", file=sys.stderr)
                yield None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(holder.pid, signal.SIGKILL)


# ---- report ----


def show(rounds: list[dict[str, Figures]]) -> bool:
    """Report the switch beside each bridge; return whether the target is met against all."""
    sides = {side: list(zip(*(one[side] for one in rounds), strict=True)) for side in rounds[0]}
    rates, trips = sides.pop("switch")
    for side, (their_rates, their_trips) in sides.items():
        report("switch, TCP stream", "MB/s", rates, side, their_rates)
        report("switch, TCP round trip", "µs", trips, side, their_trips)
    if not sides:
        report("switch, TCP stream", "MB/s", rates, "itself, for lack of a bridge", rates)
        report("switch, TCP round trip", "µs", trips, "itself, for lack of a bridge", trips)
    return all(median_ratio(rates, theirs) >= SWITCH_RATIO for theirs, _ in sides.values())


async def run_rounds(bench: Bench, rounds: int, prefix: Sequence[str] | None) -> bool:
    """Measure all sides `rounds` times in turn."""
    done = []
    for _ in count_rounds(rounds):
        result = {"switch": await measure_switch(bench)}
        for mtu in (1500, addresses.MTU) if prefix else ():
            result[f"kernel bridge, MTU {mtu}"] = await measure_bridge(bench, prefix or (), mtu)
        done.append(result)
    return show(done)


def main() -> None:
    """Measure and report; fail when the switch misses its target."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kernel", type=Path, help="a UML kernel (default: the one built)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2, help="of each stream")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    kernel = args.kernel or find_artifacts().kernel
    if kernel is None:
        raise SystemExit("there is no kernel: run `ssi build kernel`, or give --kernel")
    with tempfile.TemporaryDirectory(prefix="ssi-bench-") as text, bridge() as prefix:
        directory = Path(text)
        bench = Bench(kernel.resolve(), make_initrd(directory), directory, args.seconds)
        if not asyncio.run(run_rounds(bench, args.rounds, prefix)):
            fail_goal(f"the switch has less than {SWITCH_RATIO} of a bridge's throughput")


if __name__ == "__main__":
    main()
