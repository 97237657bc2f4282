# SPDX-License-Identifier: GPL-2.0-or-later
"""A slow node stays a member; a hung node dies; a confirmed death waits for no token."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from ssi.common import totem
from ssi.common.addresses import MULTICAST
from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, run_in_ramdisk, started, stop_corosync
from support.journal import check_records, start_writers, wait_for_records

OWN_CLUSTER = ()

STILL_S = 10
WRITE = "echo x >>/root/silence; sync /root/silence"


def why_lost(cluster: Cluster, node: int) -> str:
    wait_until(lambda: node not in cluster.status(), f"node{node} is dead", timeout=90)
    (lost,) = next(c["lost"] for c in cluster.ssi.json("ls") if c["id"] == cluster.number)
    assert lost["node"] == node
    return str(lost["why"])


def test_a_node_that_stands_still_stays_a_member(trio: Cluster) -> None:
    before = {node: state["pid"] for node, state in trio.status().items()}
    writers = start_writers(trio, (1, 2, 3))
    wait_for_records(writers, each=5)
    group = before[2]
    os.killpg(group, signal.SIGSTOP)
    time.sleep(STILL_S)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGCONT)
    assert 2 in trio.status()
    seen = {node: len(writer.records) for node, writer in writers.items()}
    wait_for_records(writers, more_than=seen, by=5, nodes=(1, 2, 3))
    assert check_records(trio, writers, reader=3) == []
    assert {node: state["pid"] for node, state in trio.status().items()} == before
    trio.run(3, "rm", "/root/journal")


COUNTS_WAKEUPS = """
tokens() { corosync-cmapctl -m stats -g stats.srp.orf_token_rx | sed 's/.* //'; }
sleeps() { sed -n 's/^voluntary_ctxt_switches://p' /proc/$(pidof corosync)/status; }
first=$(tokens) before=$(sleeps)
sleep 4
echo $(($(sleeps) - before)) $(($(tokens) - first))
"""


def test_little_but_the_token_wakes_an_idle_corosync(trio: Cluster) -> None:
    trio.wait_for_services()
    wakeups, tokens = map(int, run_in_ramdisk(trio, 2, COUNTS_WAKEUPS).out.split())
    # A timer may expire before each token that a busy host delays.
    assert wakeups <= 2 * tokens + 8


# Repeats a leave, and node 1's join, until node 4's corosync has sent some joins.
REPEATS_JOINS = """
import select, socket, struct, sys
group, leave = (sys.argv[1], 905), bytes.fromhex(sys.argv[2])
joins = socket.socket(type=socket.SOCK_DGRAM)
joins.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
joins.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton("192.168.50.1"))
joins.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 0)
joins.bind(group)
join = struct.pack("<HBBxIIIIIQ6I", 0xC070, 3, 3, 1, 0, 1, 4, 2, 0, 1, 2, 3, 9, 3, 9)
print("ready", flush=True)
count = 0
while count < 5:
    joins.sendto(leave, ("192.168.50.1", 905))
    joins.sendto(join, group)
    if select.select([joins], [], [], 0.02)[0]:
        packet, (sender, _) = joins.recvfrom(2000)
        count += sender == "192.168.50.4" and packet[3] == 3
print("heard", flush=True)
"""


def test_a_node_joins_while_the_others_give_up_a_dead_node(trio: Cluster) -> None:
    """Node 4 starts its corosync amid joins that name node 3 as failed."""
    trio.crash(3)
    wait_until(lambda: trio.sees_all(1, 2), "node3 has left the ring")
    group = trio.status()[2]["pid"]
    # The host knows nothing of node 9, as a new warden knows nothing of earlier deaths.
    leave = totem.render_leave(1, 0, [9]).hex()
    with trio.start(1, "python3", "-c", REPEATS_JOINS, MULTICAST, leave) as repeater:
        assert repeater.stdout.readline() == b"ready\n"
        os.killpg(group, signal.SIGSTOP)
        try:
            adding = trio.ssi.person.start(["ssi", "add", str(trio.number), "4"])
            assert repeater.stdout.readline() == b"heard\n"
        finally:
            os.killpg(group, signal.SIGCONT)
    assert adding.wait() == 0
    trio.run(4, "sh", "-c", WRITE)
    for node in (1, 2, 4):
        timeouts = "corosync-cmapctl -m stats -g stats.srp.consensus_timeouts"
        assert run_in_ramdisk(trio, node, timeouts).out.split()[-1] == "0"


# Sends node 2 the joins of a larger ring that has lost a node, until node 2 multicasts its own.
JOINS_OF_MANY = """
import select, socket, struct, sys, time
joins = socket.socket(type=socket.SOCK_DGRAM)
joins.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
joins.bind((sys.argv[1], 905))
others = range(10, 30)
join = struct.pack("<HBBxIIIIIQ21I", 0xC070, 3, 3, 10, 0, 10, 20, 1, 0, *others, 29)
end, is_heard = time.monotonic() + 5, False
while not is_heard and time.monotonic() < end:
    joins.sendto(join, ("192.168.50.2", 905))
    if select.select([joins], [], [], 0.01)[0]:
        packet, (sender, _) = joins.recvfrom(2000)
        is_heard = sender == "192.168.50.2" and packet[3] == 3
for node, leave in enumerate(sys.argv[2:], 1):
    joins.sendto(bytes.fromhex(leave), (f"192.168.50.{node}", 905))
print(is_heard)
"""


def test_a_node_that_disagrees_with_a_large_ring_tells_all(trio: Cluster) -> None:
    """A node that answered only the lowest node would count as silent, and not wake its ssid."""
    leaves = [totem.render_leave(node, 0, range(10, 30)).hex() for node in (1, 2, 3)]
    assert trio.run(1, "python3", "-c", JOINS_OF_MANY, MULTICAST, *leaves) == "True\n"
    trio.run(2, "sh", "-c", WRITE)
    assert sorted(trio.status()) == [1, 2, 3]


# Each datagram goes to all these sockets, so the receiver is slower than the sender.
RECEIVES = """
import os, socket, subprocess, sys
os.setuid(65534)
sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(1000)]
for one in sockets:
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
    one.bind(("", 9999))
subprocess.run(["onnode", "2", "python3", "-c", sys.argv[1]], cwd="/", check=True)
"""
FLOODS = """
import socket, time
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
sender.setsockopt(socket.SOL_UDP, 103, 10)  # UDP_SEGMENT: sixty datagrams for each call
end = time.monotonic() + 20
while time.monotonic() < end:
    for _ in range(200):
        sender.sendto(bytes(600), ("192.168.50.255", 9999))
"""


def test_a_flood_of_packets_costs_no_node(trio: Cluster) -> None:
    before = {node: state["pid"] for node, state in trio.status().items()}
    trio.run(3, "python3", "-c", RECEIVES, FLOODS)
    for node in before:
        trio.run(node, "sh", "-c", WRITE)
    assert {node: state["pid"] for node, state in trio.status().items()} == before


# Fills the receive buffers of many sockets, and keeps them until its input ends.
HOARDS = """
import os, socket, sys
os.setuid(65534)
sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(200)]
for one in sockets:
    one.bind(("127.0.0.1", 0))
    for _ in range(8):
        one.sendto(bytes(30000), one.getsockname())
print("full", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def hoarding(cluster: Cluster, node: int) -> Iterator[None]:
    with cluster.start(node, "python3", "-c", HOARDS) as hoarder:
        assert hoarder.stdout
        assert hoarder.stdout.readline() == b"full\n"
        yield


def test_unread_datagrams_leave_room_for_the_ring(trio: Cluster) -> None:
    with hoarding(trio, 3):
        names, counts = trio.run(3, "grep", "^Udp:", "/proc/net/snmp").splitlines()
    assert dict(zip(names.split(), counts.split(), strict=True))["MemErrors"] == "0"


# Attaches a filter that drops every datagram to each of corosync's UDP sockets.
DEAFENS = """
import contextlib, ctypes, os, socket, struct, sys
drop = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
corosync = os.pidfd_open(int(sys.argv[1]))
for number in range(100):
    with contextlib.suppress(OSError, ValueError):
        one = socket.socket(fileno=ctypes.CDLL(None).syscall(438, corosync, number, 0))
        if (one.family, one.type) == (socket.AF_INET, socket.SOCK_DGRAM):
            one.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", 1, ctypes.addressof(drop)))
"""


def test_a_node_that_only_sends_takes_no_other_node_along(trio: Cluster) -> None:
    before = {node: state["pid"] for node, state in trio.status().items() if node != 3}
    with hoarding(trio, 3):
        # corosync opens new sockets when it loses the token. They can get no memory.
        run_in_ramdisk(trio, 3, "echo 1 1 1 >/proc/sys/net/ipv4/udp_mem")
        trio.python(3, DEAFENS, run_in_ramdisk(trio, 3, "pidof corosync").out)
        wait_until(lambda: len(trio.status()) < 3, "a node is dead", timeout=120)
    trio.run(1, "sh", "-c", WRITE)
    assert {node: state["pid"] for node, state in trio.status().items()} == before


def test_a_user_cannot_take_the_token(trio: Cluster) -> None:
    script = (
        "import os, socket, sys; os.setuid(65534); s = socket.socket(type=socket.SOCK_DGRAM)\n"
        "s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)\n"
        "s.bind(('192.168.50.2', int(sys.argv[1])))"
    )
    config = run_in_ramdisk(trio, 2, "corosync-cmapctl -g totem.interface.0.mcastport").out
    port = int(config.split()[-1])
    for one in (port, port - 1):
        assert "PermissionError" in trio.try_run(2, "python3", "-c", script, str(one)).err


# Has new rings formed, and sends a join after each rotation of a recovery in turn. The join waits
# for this node's corosync together with a token.
SPOILS_RECOVERY = """
import os, select, signal, socket, struct, sys
corosync = int(sys.argv[1])
os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(99))
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton("192.168.50.2"))
packets = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_UDP)

def join(ring):
    packet = struct.pack("<HBBxIIIIIQ3I", 0xC070, 3, 3, 3, 0, 3, 3, 0, ring, 1, 2, 3)
    sender.sendto(packet, (sys.argv[2], 905))

def read_token(timeout_s):
    while select.select([packets], [], [], timeout_s)[0]:
        packet = packets.recv(2000)[28:]
        if packet[:4] == struct.pack("<HBB", 0xC070, 3, 0):
            return struct.unpack_from("<Q", packet, 33)[0]
    return 0

ring = read_token(60)
for rotations in (1, 2, 3, 4):
    while (new := read_token(0.2)) <= ring:
        join(ring)
    ring = new
    for _ in range(rotations - 1):
        read_token(0.1)
    os.sched_yield()
    os.kill(corosync, signal.SIGSTOP)
    read_token(0.1)
    join(ring)
    os.kill(corosync, signal.SIGCONT)
"""


def test_a_join_during_a_recovery_kills_no_node(trio: Cluster) -> None:
    before = {node: state["pid"] for node, state in trio.status().items()}
    corosync = run_in_ramdisk(trio, 2, "pidof corosync").out.strip()
    trio.python(2, SPOILS_RECOVERY, corosync, MULTICAST)
    for node in (1, 2, 3):
        trio.run(node, "sh", "-c", WRITE)
    assert {node: state["pid"] for node, state in trio.status().items()} == before


def test_a_node_that_runs_without_answering_is_killed(trio: Cluster) -> None:
    group = trio.status()[2]["pid"]
    stop_corosync(trio, 2)
    why = why_lost(trio, 2)
    # On a crowded host the node may get too little CPU time to prove the hang.
    assert "the node hung" in why or "did not run the node" in why
    assert subprocess.run(["pgrep", "-g", str(group)], check=False).returncode == 1
    trio.run(1, "sh", "-c", WRITE)


@pytest.mark.slow
def test_a_node_that_stands_still_for_too_long_is_killed(trio: Cluster) -> None:
    """A node that resumes later must not be able to write anywhere."""
    group = trio.status()[2]["pid"]
    os.killpg(group, signal.SIGSTOP)
    assert "the host did not run the node for 3" in why_lost(trio, 2)
    assert subprocess.run(["pgrep", "-g", str(group)], check=False).returncode == 1
    trio.run(1, "sh", "-c", WRITE)


def test_confirmed_deaths_reform_the_ring_without_a_timeout(ssi: Ssi) -> None:
    """The lowest node dies, and then all but one."""
    with started(ssi, 1, "--token", "60000") as cluster:
        # One by one: a ring that forms while another node comes may lose a token.
        cluster.boot(2)
        cluster.boot(3)
        for victim in (1, 2):
            cluster.run(victim, "sh", "-c", WRITE)
            cluster.crash(victim)
            assert cluster.try_run(3, "sh", "-c", WRITE, timeout_s=50).status == 0
        assert cluster.run(3, "cat", "/root/silence") == "x\n" * 4
        assert "timed out" not in run_in_ramdisk(cluster, 3, "cat /var/log/cluster/coro*").out
