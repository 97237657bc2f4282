# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs an uplink, a process of native/uplink that connects the switch to the host's network."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import struct
import tempfile
from collections.abc import AsyncIterator, Sequence

from ssi.common import addresses
from ssi.common.errors import BuildError, SsiError
from ssi.common.wire import Value
from ssi.host.build import native
from ssi.host.net.published import LOOPBACK, Published
from ssi.host.net.switch import PortKind, Switch, SwitchLost, SwitchPort
from ssi.host.processes import send_kill

START_DEADLINE_S = 30

GATEWAY6 = "fd98:6bff:c543:cfa4::253"
"""The source address of clients on the host's ::1. Nodes could not forward a link-local one."""


class NoUplink(SsiError):
    """The uplink's program cannot be built or run here. The nodes still work."""


class PortTaken(SsiError):
    """A port of the host cannot be published, because it is in use or not permitted."""


class Uplink(Value):
    """An uplink: its port on the switch, and the address that it serves."""

    port: SwitchPort
    address: str
    gateway: str
    gateway_mac: str
    mtu: int = addresses.MTU
    """The MTU of the node's interface; libslirp ignores the segment size that a node announces."""


def uplink_of_node(node: int, mtu: int = addresses.MTU) -> Uplink:
    """Return the uplink of `node`."""
    port = SwitchPort(PortKind.UPLINK, node)
    return Uplink(port, addresses.node_address(node), addresses.GATEWAY, addresses.GATEWAY_MAC, mtu)


def uplink_of_cluster(address: str, number: int) -> Uplink:
    """Return one of the uplinks of an address of the cluster."""
    gateway = GATEWAY6 if addresses.is_ipv6(address) else addresses.CLUSTER_GATEWAY
    port = SwitchPort(PortKind.CLUSTER, number)
    return Uplink(port, address, gateway, addresses.CLUSTER_GATEWAY_MAC)


def list_arguments(uplink: Uplink, ports: Sequence[Published]) -> list[str]:
    """Return the arguments of the program that serves `uplink`."""
    words = [str(uplink.mtu), uplink.address, uplink.gateway, uplink.gateway_mac]
    words.append(addresses.NAME_SERVER)
    for port in ports:
        words += [port.protocol, port.address, str(port.host_port), str(port.inner_port)]
    return words


@contextlib.asynccontextmanager
async def uplinked(
    switch: Switch, uplink: Uplink, ports: Sequence[Published] = ()
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run `uplink` during the block; yields the process. Raises NoUplink or PortTaken."""
    async with _running(uplink, ports) as (process, stream):
        try:
            await switch.attach_stream(uplink.port, stream)
            yield process
        finally:
            # Detach first, or the switch would report the exit of the process as a loss.
            with contextlib.suppress(SwitchLost):
                await switch.detach_stream(uplink.port)


async def check_uplink() -> None:
    """Start an uplink, and connect to a port that it publishes on the loopback; raises SsiError."""
    with socket.socket() as reserved, socket.socket() as client:
        try:
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind((LOOPBACK, 0))
            port = Published(LOOPBACK, reserved.getsockname()[1], 80)
            client.setblocking(False)
            async with (
                _running(uplink_of_node(1), [port]) as (_, stream),
                asyncio.timeout(START_DEADLINE_S),
            ):
                await asyncio.get_running_loop().sock_connect(client, reserved.getsockname())
                await _read_frame(stream)
        except (OSError, EOFError) as error:
            reason = str(error) or "the connection was not forwarded"
            raise NoUplink(f"no uplink: cannot publish a port of {LOOPBACK}: {reason}") from error


@contextlib.asynccontextmanager
async def _running(
    uplink: Uplink, ports: Sequence[Published]
) -> AsyncIterator[tuple[asyncio.subprocess.Process, socket.socket]]:
    """Run the program during the block; yields the process and its stream once it is ready."""
    ours, theirs = socket.socketpair()
    with ours, tempfile.TemporaryFile() as log:
        with theirs:
            process = await _start(list_arguments(uplink, ports), theirs, log.fileno())
        try:
            try:
                await _ask_for_gateway(ours, uplink)
            except TimeoutError:
                raise NoUplink(f"no uplink: no answer within {START_DEADLINE_S} s") from None
            except (OSError, EOFError):
                status = await process.wait()
                log.seek(0)
                raise explain_exit(status, log.read().decode(errors="replace"), ports) from None
            yield process, ours
        finally:
            if process.returncode is None:
                send_kill(process.pid)
            await process.wait()


async def _start(
    arguments: Sequence[str], stream: socket.socket, log: int
) -> asyncio.subprocess.Process:
    try:
        program = await asyncio.to_thread(native.program, "uplink")
        return await asyncio.create_subprocess_exec(
            program,
            *arguments,
            env=native.environment_of(program),
            stdin=stream.fileno(),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=log,
            start_new_session=True,
        )
    except BuildError as error:
        raise NoUplink(f"no uplink: {error}", hint=error.hint) from error
    except OSError as error:
        raise NoUplink(f"no uplink: {error}") from error


async def _ask_for_gateway(stream: socket.socket, uplink: Uplink) -> None:
    """Return once the program has answered: by then its ports are bound."""
    question = make_greeting(uplink)
    stream.setblocking(False)
    async with asyncio.timeout(START_DEADLINE_S):
        await asyncio.get_running_loop().sock_sendall(
            stream, len(question).to_bytes(4, "big") + question
        )
        await _read_frame(stream)


async def _read_frame(stream: socket.socket) -> bytes:
    return await _read_exactly(stream, int.from_bytes(await _read_exactly(stream, 4), "big"))


async def _read_exactly(stream: socket.socket, count: int) -> bytes:
    got = b""
    while len(got) < count:
        part = await asyncio.get_running_loop().sock_recv(stream, count - len(got))
        if not part:
            raise EOFError
        got += part
    return got


def make_greeting(uplink: Uplink) -> bytes:
    """Return the first frame for the program: a request for the gateway's MAC address."""
    return _ndp_question(uplink) if addresses.is_ipv6(uplink.address) else _arp_question(uplink)


def _mac_of(uplink: Uplink) -> bytes:
    """Return the MAC address that the uplink sends to; the switch rewrites it in cluster frames."""
    return bytes.fromhex(addresses.node_mac(uplink.port.node).replace(":", ""))


def _ndp_question(uplink: Uplink) -> bytes:
    mac, gateway = _mac_of(uplink), addresses.pack(uplink.gateway)
    ends = addresses.pack(uplink.address) + gateway
    body = struct.pack(">4x16sBB6s", gateway, 1, 1, mac)
    kind, length = 135 << 8, 4 + len(body)  # a neighbour solicitation
    checksum = -(int.from_bytes(ends + body) + kind + length + socket.IPPROTO_ICMPV6) % 0xFFFF
    head = struct.pack(">IHBB", 6 << 28, length, socket.IPPROTO_ICMPV6, 255) + ends
    return b"\xff" * 6 + mac + b"\x86\xdd" + head + struct.pack(">HH", kind, checksum) + body


def _arp_question(uplink: Uplink) -> bytes:
    mac = _mac_of(uplink)
    sender = mac + socket.inet_aton(uplink.address)
    head = b"\xff" * 6 + mac + bytes.fromhex("0806" + "0001080006040001")
    return head + sender + bytes(6) + socket.inet_aton(uplink.gateway)


def explain_exit(status: int, log: str, ports: Sequence[Published]) -> SsiError:
    """Return the error for a program that has exited during its start."""
    why = log.strip().rpartition("\n")[2] or f"the program exited with status {status}"
    if failed := re.fullmatch(r"port (\d+): (.*)", why):
        port, reason = ports[int(failed[1])], failed[2]
        hints = {
            "Address already in use": "`ss -tulnp` shows which program uses it",
            "Permission denied": "only root may use ports below 1024",
        }
        if reason in hints:
            return PortTaken(
                f"port {port} of this host is in use, or may not be used", hint=hints[reason]
            )
        return PortTaken(
            f"port {port} of this host cannot be published: {reason}",
            hint="`ip address` lists the addresses of this host",
        )
    hint = "apt-get install libslirp0, or dnf install libslirp" if "libslirp" in why else None
    return NoUplink(f"no uplink: {why}", hint=hint)
