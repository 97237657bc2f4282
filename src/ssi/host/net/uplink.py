# SPDX-License-Identifier: GPL-2.0-or-later
"""An uplink to the host's network: one passt process, plugged into the switch."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
import socket
import struct
import tempfile
from collections.abc import AsyncIterator, Sequence
from typing import IO

from ssi.common import addresses
from ssi.common.errors import SsiError
from ssi.common.wire import Value
from ssi.host.net.published import UDP, Published
from ssi.host.net.switch import PortKind, Switch, SwitchLost, SwitchPort
from ssi.host.uml.process import send_kill

logger = logging.getLogger(__name__)

START_DEADLINE_S = 10
PASST_BUFFER_BYTES = 8 << 20
"""passt drops the frames that do not fit, and repeats them only after seconds."""


class NoUplink(SsiError):
    """The nodes have no uplink: passt is missing or cannot run here. The nodes still work."""


class PortTaken(SsiError):
    """A port of the host that was to be published is in use, or not ours to use."""


class Uplink(Value):
    """An uplink: its port on the switch, and the address that it serves."""

    port: SwitchPort
    address: str
    gateway: str
    gateway_mac: str


def uplink_of_node(node: int) -> Uplink:
    """Return the uplink of `node`."""
    port = SwitchPort(PortKind.UPLINK, node)
    return Uplink(port, addresses.node_address(node), addresses.GATEWAY, addresses.GATEWAY_MAC)


def uplink_of_cluster(address: str, number: int) -> Uplink:
    """Return one of the uplinks of an address of the cluster."""
    ipv6 = addresses.is_ipv6(address)
    gateway = addresses.CLUSTER_GATEWAY6 if ipv6 else addresses.CLUSTER_GATEWAY
    port = SwitchPort(PortKind.CLUSTER, number)
    return Uplink(port, address, gateway, addresses.CLUSTER_GATEWAY_MAC)


def passt_argv(passt: str, uplink: Uplink, fd: int, ports: Sequence[Published]) -> list[str]:
    """Return the command line of the passt that serves `uplink` over the connected socket `fd`.

    Only options that both Debian 12 (2023) and 13 (2025) have.
    """
    argv = [
        passt,
        "--foreground",
        "--quiet",
        # passt ends when this socket closes, so passt never outlives the switch.
        "--fd",
        str(fd),
        "--address",
        uplink.address,
        "--gateway",
        uplink.gateway,
        "--mac-addr",
        uplink.gateway_mac,
        "--mtu",
        str(addresses.MTU),
        # Nodes have fixed addresses.
        "--no-dhcp",
        "--no-dhcpv6",
        "--no-ra",
    ]
    argv += (
        ["--ipv6-only"]
        if addresses.is_ipv6(uplink.address)
        else [
            "--ipv4-only",
            "--netmask",
            str(addresses.PREFIX_LENGTH),
            "--no-ndp",
            "--dns-forward",
            addresses.NAME_SERVER,
        ]
    )
    has_udp = any(port.protocol == UDP for port in ports)
    if ports and uplink.port.kind is PortKind.CLUSTER:
        # No other protocol takes this uplink, and passt takes 4 or 11 MB less.
        argv += ["--no-tcp" if has_udp else "--no-udp"]
        if not addresses.is_ipv6(uplink.address):  # IPv6 neighbour discovery needs ICMP
            argv += ["--no-icmp"]
    if not has_udp:
        # The gateway would lead to the host's loopback, where services trust every client. The
        # older passt needs that mapping for answers over UDP; the switch then lets only these
        # answers reach the gateway.
        argv += ["--no-map-gw"]
    for port in ports:
        argv += [f"--{port.protocol}-ports", f"{port.address}/{port.host_port}:{port.inner_port}"]
    return argv


@contextlib.asynccontextmanager
async def uplinked(
    switch: Switch, uplink: Uplink, ports: Sequence[Published] = ()
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run a passt for `uplink` during the block; yields the process. Raises NoUplink or PortTaken.

    No parent-death signal: the kernel clears it when passt enters its user namespace.
    """
    for port in ports:
        _check_free(port)
    ours, theirs = socket.socketpair()
    with ours, tempfile.TemporaryFile() as log:
        with theirs:
            process = await _start(uplink, theirs, ports, log)
        try:
            await _wait_ready(ours, uplink, log, ports)
            await switch.attach_stream(uplink.port, ours)
            yield process
        finally:
            try:
                # Detach first, or the switch would report passt's end as a loss.
                with contextlib.suppress(SwitchLost):
                    await switch.detach_stream(uplink.port)
            finally:
                send_kill(process.pid)
                await process.wait()


@contextlib.asynccontextmanager
async def uplinked_on_demand(switch: Switch, uplink: Uplink) -> AsyncIterator[None]:
    """As `uplinked`, but passt starts at the first frame. A failure is logged."""
    ours, theirs = socket.socketpair()
    loop, is_wanted = asyncio.get_running_loop(), asyncio.Event()

    async def run(log: IO[bytes]) -> None:
        await is_wanted.wait()
        loop.remove_reader(theirs)
        try:
            with theirs:
                process = await _start(uplink, theirs, (), log)
        except (NoUplink, OSError) as error:
            logger.warning("node%d: %s", uplink.port.node, error)
            return
        try:
            await process.wait()
            logger.warning("node%d: %s", uplink.port.node, _explain(log, ()))
        finally:
            send_kill(process.pid)
            await process.wait()

    with theirs, tempfile.TemporaryFile() as log:
        await switch.attach_stream(uplink.port, ours)
        loop.add_reader(theirs, is_wanted.set)
        running = asyncio.create_task(run(log))
        try:
            yield
        finally:
            # The stream's end must not start a passt.
            if theirs.fileno() >= 0:
                loop.remove_reader(theirs)
            with contextlib.suppress(SwitchLost):
                await switch.detach_stream(uplink.port)
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def _start(
    uplink: Uplink, theirs: socket.socket, ports: Sequence[Published], log: IO[bytes]
) -> asyncio.subprocess.Process:
    passt = shutil.which("passt")
    if not passt:
        raise NoUplink(
            "no uplink: passt is not installed", hint="apt-get install passt, or dnf install passt"
        )
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PASST_BUFFER_BYTES)
    argv = passt_argv(passt, uplink, theirs.fileno(), ports)
    return await asyncio.create_subprocess_exec(
        *argv,
        pass_fds=[theirs.fileno()],
        stdin=asyncio.subprocess.DEVNULL,
        # Not a terminal, or the older passt writes its errors to the system log only.
        stdout=asyncio.subprocess.DEVNULL,
        stderr=log,
        start_new_session=True,
    )


def _check_free(port: Published) -> None:
    """Raise PortTaken if `port` is a UDP port in use: passt would share that port."""
    if port.protocol != UDP:
        return
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((port.address, port.host_port))
        except OSError:
            raise _port_taken(port) from None


def _port_taken(port: Published) -> PortTaken:
    hint = "ports below 1024 need root" if port.host_port < 1024 else "ss -tulnp shows the owner"
    return PortTaken(f"port {port} of this host is in use, or may not be used", hint=hint)


async def _wait_ready(
    stream: socket.socket, uplink: Uplink, log: IO[bytes], ports: Sequence[Published]
) -> None:
    """Return once passt, asked for the gateway, has answered: by then its ports are bound."""
    question = _ndp_question(uplink) if addresses.is_ipv6(uplink.address) else _arp_question(uplink)
    loop = asyncio.get_running_loop()
    stream.setblocking(False)
    try:
        async with asyncio.timeout(START_DEADLINE_S):
            await loop.sock_sendall(stream, len(question).to_bytes(4, "big") + question)
            length = int.from_bytes(await _read_exactly(stream, 4), "big")
            await _read_exactly(stream, length)
    except TimeoutError:
        raise NoUplink(f"no uplink: passt did not answer in {START_DEADLINE_S} s") from None
    except (OSError, EOFError):
        raise _explain(log, ports) from None


async def _read_exactly(stream: socket.socket, count: int) -> bytes:
    got = b""
    while len(got) < count:
        part = await asyncio.get_running_loop().sock_recv(stream, count - len(got))
        if not part:
            raise EOFError
        got += part
    return got


def _mac_of(uplink: Uplink) -> bytes:
    """Return the MAC address that passt sends to; the switch rewrites it in cluster frames."""
    return bytes.fromhex(addresses.node_mac(uplink.port.node).replace(":", ""))


def link_address(address: str) -> bytes:
    """Return a link-local address with the same checksum as the cluster address `address`.

    passt sends traffic from the host's own ::1 to the last link-local address that it has seen.
    """
    groups = struct.unpack(">8H", addresses.pack(address))
    return struct.pack(">H10xHH", 0xFE80, (sum(groups[:-1]) - 0xFE80) % 0xFFFF, groups[-1])


def _ndp_question(uplink: Uplink) -> bytes:
    mac, gateway = _mac_of(uplink), addresses.pack(uplink.gateway)
    asked = struct.pack(">BBHI16sBB6s", 135, 0, 0, 0, gateway, 1, 1, mac)
    head = struct.pack(
        ">IHBB16s16s",
        6 << 28,
        len(asked),
        socket.IPPROTO_ICMPV6,
        255,
        link_address(uplink.address),
        gateway,
    )
    return b"\xff" * 6 + mac + b"\x86\xdd" + head + asked


def _arp_question(uplink: Uplink) -> bytes:
    mac = _mac_of(uplink)
    sender = mac + socket.inet_aton(uplink.address)
    head = b"\xff" * 6 + mac + bytes.fromhex("0806" + "0001080006040001")
    return head + sender + bytes(6) + socket.inet_aton(uplink.gateway)


def _explain(log: IO[bytes], ports: Sequence[Published]) -> SsiError:
    """Return the error for passt's last message."""
    log.seek(0)
    lines = [
        line.strip()
        for line in log.read().decode(errors="replace").splitlines()
        if line.strip() and not line.startswith("Failed to send")  # to a missing system log
    ]
    why = lines[-1] if lines else "the process ended without a word"
    for port in ports:
        if "bind" in why and f"{port.address}/{port.host_port}:" in why:
            return _port_taken(port)
    hint = "does this system allow user namespaces? try: unshare -Ur true"
    return NoUplink(f"no uplink: passt: {why}", hint=hint)
