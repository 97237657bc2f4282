# SPDX-License-Identifier: GPL-2.0-or-later
"""The uplink: real passt processes, with the test as the node."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import socket
import struct
import threading
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import pytest

from ssi.host.net.published import Published
from ssi.host.net.switch import PortKind, SwitchPort
from ssi.host.net.uplink import (
    NoUplink,
    PortTaken,
    passt_argv,
    uplink_of_node,
    uplinked,
    uplinked_on_demand,
)
from ssi.node.base.waiting import wait_until
from support.wires import GATEWAY, arp_request, mac, receive, switched

needs_passt = pytest.mark.skipif(not shutil.which("passt"), reason="apt-get install passt")


BROKEN = """#!/bin/sh
echo 'Failed to send 9 bytes to syslog
no namespace' >&2
"""


def run(test: Coroutine[Any, Any, None]) -> None:
    asyncio.run(test)


def passts() -> set[str]:
    """The PIDs of the passt processes, however started: all our children but the switch."""
    with open(f"/proc/self/task/{os.getpid()}/children", encoding="ascii") as file:  # noqa: PTH123
        return {pid for pid in file.read().split() if not comm(pid).startswith("switch")}


def comm(pid: str) -> str:
    with open(f"/proc/{pid}/comm", encoding="ascii") as file:  # noqa: PTH123
        return file.read()


@needs_passt
def test_the_gateway_answers_each_node_through_its_own_passt() -> None:
    async def test() -> None:
        async with (
            switched(1, 2) as (switch, wires),
            uplinked(switch, uplink_of_node(1)),
            uplinked(switch, uplink_of_node(2)),
        ):
            assert len(passts()) == 2
            for node in (1, 2):
                wires[node].send(arp_request(mac(node), "192.168.50.254"))
                answer = await receive(wires[node])
                assert answer[:12] == mac(node) + GATEWAY
                assert answer[28:32] == socket.inet_aton("192.168.50.254")
        assert not passts()

    run(test())


@needs_passt
def test_a_published_port_is_forwarded_to_the_node() -> None:
    async def test() -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = Published("127.0.0.1", free.getsockname()[1], 80)
        async with switched(3) as (switch, wires), uplinked(switch, uplink_of_node(3), [port]):
            with socket.create_connection((port.address, port.host_port), 5):
                syn = await receive(wires[3])
                assert syn[30:34] == socket.inet_aton("192.168.50.3")
                assert int.from_bytes(syn[36:38], "big") == 80

    run(test())


def accept(syn: bytes) -> bytes:
    """Return the frame that answers a SYN; passt checks no checksums."""
    head = syn[6:12] + mac(3) + syn[12:16] + (40).to_bytes(2) + syn[18:26] + syn[30:34] + syn[26:30]
    ack = (int.from_bytes(syn[38:42]) + 1) % 2**32
    return head + syn[36:38] + syn[34:36] + struct.pack(">IIHH4x", 1, ack, 0x5012, 65535)


@needs_passt
def test_passt_survives_a_repeated_segment_of_a_handshake() -> None:
    """A node that has stood still repeats its answer. Debian 12's passt looped for ever."""

    async def test() -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = Published("127.0.0.1", free.getsockname()[1], 80)
        async with (
            switched(3) as (switch, wires),
            uplinked(switch, uplink_of_node(3), [port]) as passt,
        ):
            with socket.create_connection((port.address, port.host_port), 5):
                answer = accept(await receive(wires[3]))
                passt.send_signal(signal.SIGSTOP)
                wires[3].send(answer)
                wires[3].send(answer)
                while (await switch.stats())[SwitchPort(PortKind.UPLINK, 3)].frames_out < 2:
                    pass
                passt.send_signal(signal.SIGCONT)
                for _ in range(2):  # passt may read the first question along with the segments
                    wires[3].send(arp_request(mac(3), "192.168.50.254"))
                    while (await receive(wires[3]))[12:14] != b"\x08\x06":
                        pass

    run(test())


@needs_passt
def test_a_port_in_use_is_one_clear_line() -> None:
    async def test() -> None:
        async with switched(3) as (switch, _):
            with socket.create_server(("127.0.0.1", 0)) as taken:
                port = Published("127.0.0.1", taken.getsockname()[1], 80)
                with pytest.raises(PortTaken, match=str(port)):
                    async with uplinked(switch, uplink_of_node(3), [port]):
                        pass
        assert not passts()

    run(test())


@needs_passt
def test_an_orderly_end_of_passt_is_no_event() -> None:
    async def test() -> None:
        async with switched(1, 2) as (switch, _), uplinked(switch, uplink_of_node(2)) as second:
            async with uplinked(switch, uplink_of_node(1)):
                closed = asyncio.ensure_future(switch.wait_closed())
            second.kill()
            assert await closed == SwitchPort(PortKind.UPLINK, 2)

    run(test())


@needs_passt
def test_the_death_of_passt_is_an_event_and_the_node_goes_on() -> None:
    async def test() -> None:
        async with switched(1, 2) as (switch, wires), uplinked(switch, uplink_of_node(1)):
            (pid,) = passts()
            os.kill(int(pid), signal.SIGKILL)
            assert await switch.wait_closed() == SwitchPort(PortKind.UPLINK, 1)
            wires[1].send(mac(2) + mac(1) + b"\x88\xb5")
            assert await receive(wires[2])

    run(test())


@needs_passt
def test_passt_ends_with_the_switch() -> None:
    async def test() -> None:
        async with switched(1) as (switch, _), uplinked(switch, uplink_of_node(1)):
            (pid,) = passts()
            watched = os.pidfd_open(int(pid))
            os.kill(switch.pid, signal.SIGKILL)
            ended = asyncio.Event()
            asyncio.get_running_loop().add_reader(watched, ended.set)
            async with asyncio.timeout(10):
                await ended.wait()
            asyncio.get_running_loop().remove_reader(watched)
            os.close(watched)

    run(test())


def test_a_missing_passt_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        async with switched(1) as (switch, _):
            monkeypatch.setenv("PATH", "/nonexistent")
            with pytest.raises(NoUplink, match="passt is not installed"):
                async with uplinked(switch, uplink_of_node(1)):
                    pass

    run(test())


def test_a_passt_that_cannot_run_is_no_uplink_with_its_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        async with switched(1) as (switch, _):
            broken = tmp_path / "passt"
            broken.write_text(
                "#!/bin/sh\necho 'Failed to send 9 bytes to syslog\nno namespace' >&2\n"
            )
            broken.chmod(0o755)
            monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
            with pytest.raises(NoUplink, match="no uplink: passt: no namespace"):
                async with uplinked(switch, uplink_of_node(1)):
                    pass

    run(test())


def test_the_command_line() -> None:
    argv = passt_argv("passt", uplink_of_node(5), 9, [Published("127.0.0.1", 8080, 80)])
    words = " ".join(argv)
    assert "--fd 9" in words
    assert "--address 192.168.50.5" in words
    assert words.endswith("--tcp-ports 127.0.0.1/8080:80")


def test_a_passt_on_demand_starts_at_the_first_frame_and_answers_it() -> None:
    def count_children() -> int:
        return len(
            Path(f"/proc/self/task/{threading.get_native_id()}/children").read_text().split()
        )

    async def run() -> None:
        async with switched(9) as (switch, wires):
            before = count_children()
            async with uplinked_on_demand(switch, uplink_of_node(9)):
                assert count_children() == before
                wires[9].send(arp_request(mac(9), "192.168.50.254"))
                assert (await receive(wires[9]))[6:12] == GATEWAY
            assert count_children() == before

    asyncio.run(run())


@pytest.mark.parametrize("sends", [False, True])
def test_a_failing_passt_on_demand_is_logged_only_if_it_was_needed(
    sends, tmp_path, monkeypatch, caplog
):
    (passt := tmp_path / "passt").write_text("#!/bin/sh\necho no namespaces >&2\n")
    passt.chmod(0o755)
    looked = []

    async def run() -> None:
        async with switched(9) as (switch, wires), uplinked_on_demand(switch, uplink_of_node(9)):
            monkeypatch.setattr("shutil.which", lambda name: looked.append(name) or str(passt))
            if sends:
                wires[9].send(arp_request(mac(9), "192.168.50.254"))
                assert await wait_until(lambda: "no namespaces" in caplog.text, timeout_s=10)

    asyncio.run(run())
    assert looked == (["passt"] if sends else [])
