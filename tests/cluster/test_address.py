# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's addresses lead to the programs that listen, and outlive nodes."""

from __future__ import annotations

import contextlib
import functools
import itertools
import subprocess
from collections.abc import Iterator

import pytest

from ssi.common.addresses import CLUSTER_ADDRESS, NETWORK6
from ssi.testing import wait_until
from support.clusters import Cluster, Result, Ssi, answers, kill_daemon, started, stop_daemon
from support.marks import slowly

NODES = (1, 2, 3)
SECOND, LISTED, IPV6 = "192.168.50.201", "192.168.50.202", f"{NETWORK6}200"
ALL = CLUSTER_ADDRESS, SECOND, IPV6

# The start of each client script; the address is the last argument.
ADDRESS = "import sys\nADDRESS = sys.argv[-1]\n"

# Sends each client the server's node, and then echoes the client's data.
SERVE = """
import os, socket, sys, threading
server = socket.create_server(
    ("::", int(sys.argv[1])), family=socket.AF_INET6, dualstack_ipv6=True
)
print("serves", flush=True)

def talk(client):
    client.sendall(os.uname().nodename[4:].encode())
    while said := client.recv(4096):
        client.sendall(said)

while True:
    threading.Thread(target=talk, args=server.accept()[:1], daemon=True).start()
"""

# Connects so many times; prints which nodes have answered.
ASK = (
    ADDRESS
    + """
import socket, sys
for _ in range(int(sys.argv[2])):
    with socket.create_connection((ADDRESS, int(sys.argv[1])), 5) as line:
        print(line.recv(1).decode(), end="")
"""
)

# Keeps connections with all servers and uses each at each line of input; prints which servers have
# answered, and which connections have been reset.
KEEP = (
    ADDRESS
    + """
import socket, sys, time
lines = {}
while len(lines) < int(sys.argv[2]):
    line = socket.create_connection((ADDRESS, int(sys.argv[1])), 5)
    if lines.setdefault(line.recv(1).decode(), line) is not line:
        time.sleep(0.2)  # a node that this loop keeps busy would get no connection
print("ready", flush=True)
for word in sys.stdin:
    said = []
    for node, line in sorted(lines.items()):
        line.settimeout(30)
        try:
            line.sendall(word.encode())
            said.append(node if line.recv(4096) == word.encode() else "end")
        except OSError as error:
            said.append(type(error).__name__)
    print(*said, flush=True)
"""
)


@pytest.fixture(scope="module")
def cluster(ssi: Ssi) -> Iterator[Cluster]:
    with started(ssi, 3, *(word for address in ALL for word in ("--address", address))) as cluster:
        yield cluster


@pytest.fixture
def trio(cluster: Cluster) -> Cluster:
    """The three nodes up; a test may kill some."""
    cluster.reset(*NODES)
    return cluster


@contextlib.contextmanager
def serving(
    cluster: Cluster, port: int, *nodes: int
) -> Iterator[dict[int, subprocess.Popen[bytes]]]:
    """Have a server on each of `nodes`, which the address leads to."""
    servers = {node: cluster.start_python(node, SERVE, str(port)) for node in nodes}
    try:
        for server in servers.values():
            assert server.stdout
            assert server.stdout.readline() == b"serves\n"
        wait_leads(cluster, port, *nodes)
        yield servers
    finally:
        for server in servers.values():
            server.terminate()
            server.communicate()


def ask(cluster: Cluster, node: int, port: int, count: int, at: str = CLUSTER_ADDRESS) -> Result:
    """Connect from `node` so many times; the output says which nodes have answered."""
    return cluster.try_run(node, "python3", "-c", ASK, str(port), str(count), at)


def wait_leads(
    cluster: Cluster,
    port: int,
    *nodes: int,
    at: str = CLUSTER_ADDRESS,
    timeout_s: float = 60,
    asker: int = 0,
) -> None:
    """Wait until the address leads to all of `nodes`, and to no other."""
    wanted = {str(node) for node in nodes}

    def leads() -> bool:
        done = ask(cluster, asker or max(cluster.status()), port, 50, at)
        return set(done.out) == wanted and done.status == 0

    wait_until(leads, f"port {port} of {at} leads to {nodes}", timeout=timeout_s)


@contextlib.contextmanager
def keeping(
    cluster: Cluster, node: int, port: int, count: int, at: str = CLUSTER_ADDRESS
) -> Iterator[subprocess.Popen[bytes]]:
    """Have a client on `node` that has a connection with each server."""
    client = cluster.start(node, "python3", "-c", KEEP, str(port), str(count), at)
    try:
        assert client.stdout
        assert client.stdout.readline() == b"ready\n"
        yield client
    finally:
        client.terminate()
        client.communicate()


def talk(client: subprocess.Popen[bytes]) -> list[str]:
    """Have a client talk with all servers; return how each has answered."""
    assert client.stdin
    assert client.stdout
    client.stdin.write(b"hello\n")
    client.stdin.flush()
    return client.stdout.readline().decode().split()


def init_node(cluster: Cluster) -> int:
    return int(next(iter(cluster.status().values()))["init_node"])


@pytest.mark.parametrize("at", ALL)
def test_every_node_reaches_all_servers(trio: Cluster, at: str) -> None:
    with serving(trio, 7000, *NODES):
        # A node that is busy for a moment gets none of 50 connections.
        for node in NODES:
            wait_leads(trio, 7000, *NODES, at=at, asker=node)


@pytest.mark.short
@pytest.mark.parametrize("server", NODES)
def test_one_server_is_reached_from_every_node(trio: Cluster, server: int) -> None:
    with serving(trio, 7100, server):
        wait_leads(trio, 7100, server, at=IPV6)
        for node, at in itertools.product(NODES, (CLUSTER_ADDRESS, IPV6)):
            assert ask(trio, node, 7100, 2, at).out == str(server) * 2


ANSWER = (
    ADDRESS
    + """
import os, socket
server = socket.socket(socket.AF_INET6 if ":" in ADDRESS else socket.AF_INET, socket.SOCK_DGRAM)
server.bind((ADDRESS, 7150))
print("serves", flush=True)
while True:
    _, client = server.recvfrom(100)
    server.sendto(os.uname().nodename[4:].encode(), client)
"""
)
QUESTION = (
    ADDRESS
    + """
import socket
said = set()
while said != {b"1", b"2", b"3"}:
    line = socket.socket(socket.AF_INET6 if ":" in ADDRESS else socket.AF_INET, socket.SOCK_DGRAM)
    line.settimeout(1)
    line.connect((ADDRESS, 7150))
    try:
        line.send(b"hello")
        said.add(line.recv(100))
    except OSError:  # not all are known yet
        pass
"""
)


@pytest.mark.short
@pytest.mark.parametrize("at", [CLUSTER_ADDRESS, IPV6])
def test_datagrams_reach_all_servers(trio: Cluster, at: str) -> None:
    servers = [trio.start_python(node, ANSWER, at) for node in NODES]
    try:
        for server in servers:
            assert server.stdout
            assert server.stdout.readline() == b"serves\n"
        for node in NODES:
            trio.run(node, "timeout", "60", "python3", "-c", QUESTION, at)
    finally:
        for server in servers:
            server.terminate()
            server.communicate()


# Listens on one port after another. Names each port to its first client, and goes on when IPVS
# balances the port.
OPENS = """
import pathlib, select, socket, sys
first, *ports = map(int, sys.argv[1:])
how = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 4096}
servers = [socket.create_server(("", first), **how)]
print("listens", flush=True)
line = servers[0].accept()[0]
for port in ports:
    servers.append(socket.create_server(("", port), **how))
    line.send(b"%d" % port)
    while f":{port:04X} " not in pathlib.Path("/proc/net/ip_vs").read_text():
        for server in select.select(servers, [], [], 0.1)[0]:
            server.accept()[0].close()
line.shutdown(socket.SHUT_WR)
line.recv(1)
"""

# Connects at full speed to the port that the server has named last; prints the last port.
HAMMERS = """
import select, socket, sys
line = socket.create_connection((sys.argv[1], int(sys.argv[2])))
while said := line.recv(4):
    port = int(said)
    while not select.select([line], [], [], 0)[0]:
        socket.create_connection((sys.argv[1], port)).close()
print(port)
"""


@pytest.mark.short
@pytest.mark.parametrize("at", [CLUSTER_ADDRESS, IPV6])
def test_nobody_is_refused_when_the_balancing_of_a_port_begins(trio: Cluster, at: str) -> None:
    """The director delivers to its own server before IPVS knows the port."""
    director = init_node(trio)
    ports = [str((7200 if at == CLUSTER_ADDRESS else 7220) + one) for one in range(9)]
    with trio.start(director, "python3", "-c", OPENS, *ports) as server:
        assert server.stdout
        assert server.stdout.readline() == b"listens\n"
        client = trio.try_run(director % 3 + 1, "python3", "-c", HAMMERS, at, ports[0])
    assert (client.err, client.out.strip()) == ("", ports[-1])


def test_the_director_remembers_an_idle_connection_for_hours(trio: Cluster) -> None:
    with serving(trio, 7250, 3), keeping(trio, 2, 7250, 1):
        rows = map(str.split, trio.run(init_node(trio), "cat", "/proc/net/ip_vs_conn").splitlines())
        left_s = [int(row[8]) for row in rows if (row[4], row[7]) == (f"{7250:04X}", "ESTABLISHED")]
    assert min(left_s) > 23 * 3600


def test_who_listens_no_more_gets_no_new_connection(trio: Cluster) -> None:
    assert "refused" in ask(trio, 2, 7200, 1).err
    with serving(trio, 7200, 2, 3) as servers, keeping(trio, 1, 7200, 2) as client:
        servers[3].terminate()
        wait_leads(trio, 7200, 2)
        assert talk(client)[0] == "2"


@pytest.mark.parametrize("at", [CLUSTER_ADDRESS, *slowly(IPV6)])
def test_a_node_dies(trio: Cluster, at: str) -> None:
    victim = max(set(NODES) - {init_node(trio)})
    others = [node for node in NODES if node != victim]
    with serving(trio, 7300, *NODES), keeping(trio, others[0], 7300, 3, at) as client:
        trio.crash(victim)
        wait_leads(trio, 7300, *others, at=at)
        said = dict(zip(map(str, NODES), talk(client), strict=True))
        # The client hears that the server is gone, instead of waiting for ever.
        assert said.pop(str(victim)) == "ConnectionResetError"
        assert list(said) == list(said.values())


# Opens 50 connections, and keeps them open: IPVS would give 250 closed ones to a less busy node.
HOLD = """
import socket, sys
lines = [socket.create_connection((sys.argv[1], 7400), 5) for _ in range(50)]
print(*sorted({line.recv(1).decode() for line in lines}))
"""


@pytest.mark.short
def test_the_director_dies(trio: Cluster) -> None:
    director = init_node(trio)
    others = [node for node in NODES if node != director]

    def reaches_all(at: str) -> bool:
        done = trio.try_run(max(others), "python3", "-c", HOLD, at)
        return done.status == 0 and done.out.split() == [str(node) for node in others]

    with (
        serving(trio, 7400, *others),
        keeping(trio, others[0], 7400, 2) as first,
        keeping(trio, others[1], 7400, 2, SECOND) as second,
        keeping(trio, others[1], 7400, 2, IPV6) as third,
    ):
        clients = first, second, third
        assert [talk(client) for client in clients] == [[str(node) for node in others]] * 3
        trio.crash(director)
        # Before the others forget where the addresses were.
        for at in CLUSTER_ADDRESS, IPV6:
            wait_until(functools.partial(reaches_all, at), f"{at} leads to {others}", timeout=15)
        assert [talk(client) for client in clients] == [[str(node) for node in others]] * 3


def test_the_next_director_waits_for_a_slow_node(trio: Cluster) -> None:
    director = init_node(trio)
    others = [node for node in NODES if node != director]
    slow = max(others)
    with serving(trio, 7450, *others), keeping(trio, others[0], 7450, 2) as client:
        with stop_daemon(trio, slow, 8):
            wait_until(lambda: not answers(trio, slow), "the daemon is stopped")
            trio.crash(director)
        wait_leads(trio, 7450, *others)
        assert talk(client) == [str(node) for node in others]


# Talks with all servers until a file exists, then prints the servers that it talked with last.
GO_ON = (
    ADDRESS
    + """
import os, socket, sys, time
lines = {}
while len(lines) < 3:
    line = socket.create_connection((ADDRESS, int(sys.argv[1])), 5)
    lines.setdefault(line.recv(1).decode(), line)
open("/var/tmp/begun", "w").close()
while not os.path.exists("/var/tmp/enough"):
    for line in lines.values():
        line.sendall(b"hello")
        assert line.recv(5) == b"hello"
    time.sleep(0.02)
with open("/var/tmp/talked", "w") as file:
    print(*sorted(lines), file=file)
"""
)


@pytest.mark.slow
@pytest.mark.parametrize("at", [CLUSTER_ADDRESS, IPV6])
def test_daemons_die(trio: Cluster, at: str) -> None:
    # A command of `ssi exec` ends with the daemon.
    run = f'setsid python3 -c "$0" 7500 {at} </dev/null >/dev/null 2>&1 & echo $!'
    servers = [trio.run(node, "sh", "-c", run, SERVE).strip() for node in NODES]
    wait_leads(trio, 7500, *NODES)
    trio.run(2, "sh", "-c", run, GO_ON)
    wait_until(lambda: trio.try_run(1, "test", "-e", "/var/tmp/begun").status == 0, "it talks")
    for node in NODES:
        kill_daemon(trio, node)
    wait_until(lambda: all(answers(trio, node) for node in NODES), "the daemons are back")
    wait_leads(trio, 7500, *NODES)
    trio.run(1, "touch", "/var/tmp/enough")
    wait_until(
        lambda: trio.try_run(1, "cat", "/var/tmp/talked").out == "1 2 3\n", "it talked until then"
    )
    trio.run(1, "kill", *servers)
    trio.run(1, "sh", "-c", "rm /var/tmp/begun /var/tmp/enough /var/tmp/talked")


CVIP = "<cvip><ip_addr>{}</ip_addr>{}</cvip>\n"
OF_LAST = "<real_server_node><node_num>{}</node_num></real_server_node>"


def test_a_file_lists_more_addresses(trio: Cluster) -> None:
    director = init_node(trio)
    first, last = (node for node in NODES if node != director)

    def write(text: str) -> None:
        trio.run(last, "sh", "-c", "cat >/etc/cvip.conf", given=text.encode())

    with serving(trio, 7600, first, last), keeping(trio, first, 7600, 2, SECOND) as client:
        write(CVIP.format("10.0.0.1", "") + CVIP.format(LISTED, ""))
        wait_leads(trio, 7600, first, last, at=LISTED)
        shown = trio.try_run(first, "cluster", "-a")
        assert shown.status == 1
        assert shown.err.startswith("/etc/cvip.conf: line 1: '10.0.0.1' cannot be")
        assert [line.split()[0] for line in shown.out.splitlines()[1:]] == [*ALL, LISTED]
        assert "/etc/cvip.conf: line 1: " in (trio.logs / f"node{director}.log").read_text()
        trio.crash(director)
        wait_leads(trio, 7600, first, last, at=LISTED)
        write(CVIP.format(LISTED, OF_LAST.format(last)))
        wait_leads(trio, 7600, last, at=LISTED)
        trio.run(first, "rm", "/etc/cvip.conf")
        wait_until(lambda: ask(trio, first, 7600, 1, LISTED).status, f"nobody has {LISTED}")
        assert talk(client) == [str(first), str(last)]
