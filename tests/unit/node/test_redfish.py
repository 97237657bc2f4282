# SPDX-License-Identifier: GPL-2.0-or-later
"""The Redfish agent against OpenStack's emulator of a BMC."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys

import pytest

from ssi.machine.system import parse_bmc
from ssi.node.machine import agents
from support.clusters import wait_until
from support.machines import find_port

UUID = "27946b59-9e44-4fa7-8e91-f3527a1ef094"


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.slow
def test_the_agent_waits_until_the_power_is_off(tmp_path):
    port = find_port(socket.SOCK_STREAM)
    systems = [{"uuid": UUID, "name": "fake", "power_state": "On", "nics": []}]
    (tmp_path / "conf").write_text(
        f"SUSHY_EMULATOR_STATE_DIR={str(tmp_path)!r}\nSUSHY_EMULATOR_FAKE_SYSTEMS={systems}\n"
    )
    request = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=bmc"
    subprocess.run(request.split(), cwd=tmp_path, check=True)
    words = f"--fake --config {tmp_path}/conf -i 127.0.0.1 -p {port} --ssl-certificate cert"
    argv = [sys.executable, "-m", "sushy_tools.emulator.main", *words.split(), "--ssl-key", "key"]
    bmc = parse_bmc(f"redfish://admin@127.0.0.1:{port}/redfish/v1/Systems/{UUID}")
    with subprocess.Popen(argv, cwd=tmp_path) as emulator:
        try:
            wait_until(lambda: listens(port), "the emulator listens")
            assert not asyncio.run(agents.is_off(bmc))
            asyncio.run(agents.switch_off(bmc))
            assert asyncio.run(agents.is_off(bmc))
        finally:
            emulator.kill()
