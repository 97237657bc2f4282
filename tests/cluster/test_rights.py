# SPDX-License-Identifier: GPL-2.0-or-later
"""A user of a node can neither take the sockets of the cluster's daemons nor talk to them."""

from __future__ import annotations

import json

import pytest

from ssi.testing import wait_until
from support.clusters import started

USER = ("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "env", "--chdir=/")
DLM = 21064
CHECK_CALLERS = {22, 329, 330}
"""sshd, ssid and the I/O proxy."""

LIST = """
import json, socket, struct
found = []
for protocol, state in ("tcp", "0A"), ("udp", "07"):
    for _, own, _, its, *_ in map(str.split, open(f"/proc/net/{protocol}")):
        if its == state:
            address, port = (int(word, 16) for word in own.split(":"))
            found.append((protocol, socket.inet_ntoa(struct.pack("=I", address)), port))
print(json.dumps(found))
"""

# Makes its sockets, moves to a node, and prints the places that it reaches. It sends no data.
REACH = """
import json, os, socket, subprocess, sys
node, places = sys.argv[1], json.loads(sys.argv[2])
kinds = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
lines = [socket.socket(type=kinds[protocol]) for protocol, _, _ in places]
if node != os.uname().nodename[4:]:
    subprocess.run(["migrate", node, str(os.getpid())], check=True)
reached = []
for line, (protocol, *place) in zip(lines, places):
    line.settimeout(60 if place[1] == 22 else 0.5)
    try:
        line.connect(tuple(place))
        line.send(b"")
    except (PermissionError, TimeoutError):
        continue
    reached.append(place[1])
print(json.dumps(reached))
"""


@pytest.fixture(scope="module")
def cluster(ssi):
    with started(ssi, 2, "--disks", "2") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def places(cluster):
    """The sockets that wait on the mirror's leader, which is also the director."""

    def list_places():
        return json.loads(cluster.python(1, LIST))

    def has_all():
        found = list_places()
        return ["tcp", "0.0.0.0", 22] in found and any(one[1] == "224.0.0.81" for one in found)

    wait_until(has_all, "sshd and IPVS listen")
    return list_places()


def test_only_root_can_bind_the_ports(places):
    """The DLM listens from before the first user's program until after the last."""
    assert [port for _, _, port in places if port >= 1024] == [DLM]


@pytest.mark.parametrize(("home", "node"), [(1, 1), (2, 2), (1, 2)])
def test_a_user_reaches_only_the_daemons_that_check_their_callers(cluster, places, home, node):
    closed = [place for place in places if place[2] not in CHECK_CALLERS]
    assert len(closed) >= 6
    tried = json.dumps([*closed, ("tcp", "192.168.50.1", 22)])
    assert json.loads(cluster.run(home, *USER, "python3", "-c", REACH, str(node), tried)) == [22]


def test_dlm_controld_answers_only_root(cluster):
    """The same sockets take `dlm_tool fence_ack`, which declares a node dead."""
    assert "members" not in cluster.try_run(1, *USER, "/usr/sbin/dlm_tool", "ls").out
    assert "members" in cluster.run(1, "dlm_tool", "ls")
