# SPDX-License-Identifier: GPL-2.0-or-later
"""A node or a client fails while a server moves: the clients lose no line, or hear a reset."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi
from support.deaths import crash_at, die_at
from support.talks import ADDRESSES, PROGRAM, ask, started_for_talks

NODES = (1, 2, 3)
PORTS = itertools.count(7100)
RESET = "ConnectionResetError"

OFTEN = [("source", "departure-ready", "target"), ("target", "arrival-ready", "source")]
SELDOM = [
    ("director", "departure-committed", "target"),
    ("source", "departure-dumped", RESET),
    ("source", "departure-begun", RESET),
    ("source", "departure-sent", RESET),
    ("source", "departure-committed", "target"),
    ("source", "departure-done", "target"),
    ("target", "arrival-begun", "source"),
    ("target", "arrival-restoring", "source"),
    ("target", "arrival-ended", RESET),
    ("director", "departure-begun", "target"),
    ("director", "departure-dumped", "target"),
    ("director", "departure-ready", "target"),
    ("director", "departure-done", "target"),
]
"""The node that dies, the point of the move, and the node that answers afterwards."""


@pytest.fixture(scope="module")
def trio(ssi: Ssi) -> Iterator[Cluster]:
    with started_for_talks(ssi, 3) as cluster:
        yield cluster


def start_server(cluster: Cluster, node: int) -> tuple[str, int]:
    """Return the PID and the port of a new server."""
    port = next(PORTS)
    script = f"setsid python3 {PROGRAM} serve {port} >/dev/null 2>&1 </dev/null & echo $!"
    return cluster.run(node, "sh", "-c", script).strip(), port


@pytest.mark.parametrize(
    ("victim", "point", "answers"),
    [*OFTEN, *(pytest.param(*case, marks=pytest.mark.slow) for case in SELDOM)],
)
def test_a_node_dies(trio: Cluster, victim: str, point: str, answers: str) -> None:
    trio.reset(*NODES)
    director = trio.status()[1]["init_node"]
    source, target = set(NODES) - {director}
    nodes = {"director": director, "source": source, "target": target}
    witness = target if victim == "director" else director
    pid, port = start_server(trio, source)
    talks = [ask(trio, witness, address, port) for address in ADDRESSES]
    if victim == "director":
        crash_at(trio, director, point, pid, source, target)
    else:
        die_at(trio, nodes[victim], point)
        trio.try_run(witness, "migrate", str(target), pid)
    wait_until(lambda: nodes[victim] not in trio.status()[witness]["members"], "the node is lost")
    if answers == RESET:
        assert [talk.go_on() for talk in talks] == [RESET, RESET]
        return
    node = nodes[answers]
    wait_until(lambda: trio.try_run(witness, "where_pid", pid).out == f"{node}\n", "the move ends")
    talks += [ask(trio, witness, address, port) for address in ADDRESSES]
    assert [talk.go_on() for talk in talks] == [f"node{node}"] * len(talks)
    for talk in talks:
        talk.end()
    trio.run(witness, "kill", pid)


@pytest.mark.slow
def test_a_client_that_only_waits_hears_of_the_death(trio: Cluster) -> None:
    """The stopped server's kernel has acknowledged the line, so the client sends nothing more."""
    trio.reset(*NODES)
    director = trio.status()[1]["init_node"]
    source, target = set(NODES) - {director}
    pid, port = start_server(trio, source)
    talks = [ask(trio, node, one, port) for node in (director, source) for one in ADDRESSES]
    trio.run(source, "migrate", str(target), pid)
    assert {talk.go_on() for talk in talks} == {f"node{target}"}
    trio.run(source, "kill", "-STOP", pid)
    sending = ("onall", "ss", "-Htin", "dport", str(port))
    wait_until(lambda: "unacked" not in trio.run(source, *sending), "all lines are acknowledged")
    trio.crash(target)
    assert [talk.go_on() for talk in talks] == [RESET] * len(talks)


# No node has the client's address, so only this script answers the server.
ABORTS = """\
import socket, struct, subprocess, sys, time
pid, port = sys.argv[1], int(sys.argv[2])
server = socket.gethostbyname("node2")
ends = socket.inet_aton("192.168.50.77") + socket.inet_aton(server)
def send(flags, sequence):
    segment = struct.pack(">HHIIBBH", 4000, port, sequence, 0, 0x50, flags, 1000)
    total = sum(struct.unpack(">14H", ends + struct.pack(">HH", 6, 20) + segment))
    packet = struct.pack(">BxHIBB2x", 0x45, 40, 0, 64, 6) + ends + segment
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as line:
        line.sendto(packet + struct.pack(">H2x", -total % 0xFFFF), (server, 0))
def is_held():
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((server, port))
send(0x02, 7)
assert subprocess.check_output(["onnode", "2", "ss", "-Htn", "state", "syn-recv"])
with subprocess.Popen(["migrate", "3", pid]) as move:
    while move.poll() is None and not is_held():
        time.sleep(0.05)
    send(0x04, 8)
sys.exit(move.returncode)
"""


def test_a_client_that_resets_its_handshake_does_not_keep_a_server(trio: Cluster) -> None:
    trio.reset(*NODES)
    pid, port = start_server(trio, 2)
    ask(trio, 2, ADDRESSES[0], port).end()
    # An unanswered ARP request would end the handshake.
    trio.run(2, "sh", "-c", "ip neigh add 192.168.50.77 lladdr 02:00:00:00:00:4d dev vec0")
    trio.python(1, ABORTS, pid, str(port))
    trio.run(2, "kill", pid)
