# SPDX-License-Identifier: GPL-2.0-or-later
"""A unit that runs once has one host name, at which its clients find it on any node."""

from __future__ import annotations

import pytest

from ssi.testing import wait_until
from support.clusters import started
from support.packages import install_packages

SERVER = """#!/usr/bin/python3 -S
import os, socket, sys
server = socket.create_server((socket.gethostname(), 7000))
quiet = socket.create_server(("", 0))
socket.create_connection((socket.gethostname(), quiet.getsockname()[1]))
others = os.popen("cat /proc/sys/kernel/hostname; onnode $SSI_NODE hostname").read().split()
while True:
    server.accept()[0].send(" ".join([socket.gethostname(), sys.argv[1], *others]).encode())
"""
UNITS = r"""
cd /etc/systemd/system
printf '[Service]\nExecStart=named %%H\n' >named.service
printf '[Socket]\nListenStream=7001\nAccept=yes\n' >asked.socket
printf '[Service]\nExecStart=hostname\nStandardInput=socket\n' >asked@.service
systemctl start named asked.socket
"""


def ask(cluster, node, host, port):
    read = "timeout", "5", "bash", "-c", f"cat </dev/tcp/{host}/{port}"
    return wait_until(lambda: cluster.try_run(node, *read).out, f"{host}:{port} answers").strip()


@pytest.mark.short
def test_the_name_and_its_ports_follow_the_unit(ssi):
    with started(ssi, 2) as duo:
        duo.write_program("/usr/local/bin/named", SERVER)
        duo.run(1, "sh", "-ec", UNITS)
        assert ask(duo, 2, "node1", 7000) == "node1 node1 node1 node1"
        duo.run(1, "cluster", "drain", "1")
        assert ask(duo, 1, "node1", 7000) == "node1 node1 node1 node2"
        duo.run(1, "sync")
        duo.crash(1)
        assert ask(duo, 2, "node1", 7000) == "node1 node1 node1 node2"
        assert ask(duo, 2, "node1", 7001) == "node1"
        duo.run(2, "sh", "-ec", "echo own >/var/lib/ssi/hostnames/named; systemctl restart named")
        assert ask(duo, 2, "node2", 7000) == "node2 node2 node2 node2"


@pytest.mark.slow
@pytest.mark.timeout(1500)
def test_rabbitmq_keeps_its_messages_through_a_drain_and_a_crash(ssi):
    def take():
        return wait_until(lambda: duo.try_run(1, "amqp-get", "-qq").out, "a message", timeout=400)

    with started(ssi, 2, "-m", "700") as duo:
        install_packages(duo, "rabbitmq-server", "amqp-tools")
        duo.run(1, "sh", "-ec", "amqp-declare-queue -dqq; amqp-publish -prq -b kept")
        # An earlier release has stored no names.
        duo.run(1, "rm", "-r", "/var/lib/ssi/hostnames")
        drained = ssi.try_("drain", str(duo.number), "1", timeout_s=600)
        assert drained.status == 0, drained.out
        assert "q\t1" in duo.run(1, "rabbitmqctl", "list_queues")
        duo.run(1, "cluster", "uncordon", "1")
        duo.crash(2)
        assert take() == "kept"
        assert "node2" not in duo.run(1, "ls", "/var/lib/rabbitmq/mnesia")
