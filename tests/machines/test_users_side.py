# SPDX-License-Identifier: GPL-2.0-or-later
"""Two machines on a VLAN of a bond, and a third one that knows only the cluster's address."""

from __future__ import annotations

import contextlib
import shlex
import subprocess

import pytest

from ssi.host.disk import copy_disk
from ssi.testing import wait_until
from support.debian import make_disk
from support.machines import BOOT_S, PATIENT, invited, rack

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]

ADDRESS = "10.50.0.200"

# The hub knows a machine by its card's address; udev would give the bond another.
STACK = """\
set -e
read -r mac </sys/class/net/eth1/address
ip link add bond0 address $mac type bond mode active-backup miimon 100
ip link set eth1 down; ip link set eth1 master bond0; ip link set bond0 up
ip link add link bond0 name bond0.7 type vlan id 7; ip link set bond0.7 up
"""

SERVER = """\
import socket, socketserver
class Answer(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            words = socket.gethostname(), self.client_address[0], len(line)
            self.wfile.write(b"%s\\n" % " ".join(map(str, words)).encode())
socketserver.ThreadingTCPServer(("", 7000), Answer).serve_forever()
"""

# The line is longer than the tunnel's packets.
CLIENT = f"""\
import os, socket, time
with socket.create_connection(("{ADDRESS}", 7000), 300).makefile("rw") as line:
    for turn in range(2):
        print("x" * 99_999, file=line, flush=True)
        print(line.readline(), end="", flush=True)
        while not os.path.exists("/run/go-on"):
            time.sleep(0.2)
"""


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    debian, key = make_disk()
    directory = tmp_path_factory.mktemp("rack")
    with rack(directory, debian, key) as (alpha, beta, user), contextlib.ExitStack() as stack:
        user.disks = [directory / "user.img"]
        copy_disk(debian, user.disks[0])
        stack.callback(user.disks[0].unlink)
        for machine in alpha, beta, user:
            machine.switch_on()
        for machine in alpha, beta, user:
            machine.wait_login("debian")
            machine.run(STACK)
        options = "--interconnect bond0.7 --bmc "
        alpha.install(f"ssi-create --disk /dev/vdb {options}{alpha.bmc_url} {PATIENT}")
        with invited(alpha) as code:
            beta.install(f"ssi-addnode --join {code} {options}{beta.bmc_url}")
        user.run("ip address add 10.50.0.99/24 dev bond0.7")
        yield alpha, beta, user


def test_a_wait_that_was_stopped_goes_on_after_a_move(machines):
    script = """
        python3 -c 'import ctypes; exit(ctypes.CDLL(None).poll(0, 0, 10**7))' & pid=$!
        waits() { until grep -q poll /proc/$pid/wchan; do sleep 0.2; done; }
        waits; kill -STOP $pid; until grep -q State:.T /proc/$pid/status; do sleep 0.2; done
        kill -CONT $pid; waits; migrate 2 $pid && migrate 1 $pid && waits; kill $pid
        wait $pid; echo $?
    """
    assert machines[0].run(script).strip() == "143"


def test_a_connection_from_outside_outlives_the_director(machines):
    alpha, beta, user = machines
    assert "active-backup" in beta.run("cat /sys/class/net/bond?*?/bonding/mode")
    alpha.run(f"echo '<cvip><ip_addr>{ADDRESS}</ip_addr></cvip>' >/etc/cvip.conf; sync")
    beta.run(shlex.join(["setsid", "-f", "python3", "-c", SERVER]) + " >/dev/null 2>&1")
    connects = shlex.join(
        ["python3", "-c", f"import socket; socket.create_connection(('{ADDRESS}', 7000), 5)"]
    )
    wait_until(lambda: user.try_run(connects).status == 0, "the address answers", timeout=BOOT_S)
    with user.start(shlex.join(["python3", "-c", CLIENT]), stderr=subprocess.STDOUT) as client:
        try:
            assert client.stdout.readline() == "node2 10.50.0.99 100000\n"
            alpha.pull_plug()
            user.run("touch /run/go-on")
            assert client.stdout.read() == "node2 10.50.0.99 100000\n"
        finally:
            client.kill()
    user.run(connects)
