# SPDX-License-Identifier: GPL-2.0-or-later
"""TCP connections move with their process, and the peer notices nothing."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from ssi.common.addresses import CLUSTER_ADDRESS, node_address
from support.clusters import Cluster, Ssi, set_fault
from support.talks import ADDRESSES, PROGRAM, ask, read_line, serving, started_for_talks

EACH_ADDRESS = pytest.mark.parametrize("address", ADDRESSES)
ROUND = (2, 3, 1, 3, 2, 1)
PYTHON = ("python3", "-c")
LOOPBACK = ("127.0.0.1", "::1")

CONNECTED = """
import socket, sys, time
line = None
while line is None:
    try:
        line = socket.create_connection((sys.argv[1], int(sys.argv[2])))
    except ConnectionRefusedError:
        time.sleep(0.1)  # that somebody listens is known after a second
"""

# Reads until the other side has no more to say, and answers at its next line of input.
HEARS = """
import os, socket, sys
port = int(sys.argv[1])
with socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True) as server:
    print(os.getpid(), flush=True)
    line = server.accept()[0]
size = 0
while said := line.recv(65536):
    size += len(said)
print("heard", flush=True)
sys.stdin.readline()
line.sendall(str(size).encode())
"""

SAYS = (
    CONNECTED
    + """
import os
line.sendall(bytes(100_000))
line.shutdown(socket.SHUT_WR)
print(os.getpid(), flush=True)
answer = b""
while said := line.recv(100):
    answer += said
print(answer.decode(), flush=True)
"""
)

# Echoes all data.
ECHOES = """
import os, socket, sys
port = int(sys.argv[1])
with socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True) as server:
    print(os.getpid(), flush=True)
    line = server.accept()[0]
while said := line.recv(65536):
    line.sendall(said)
"""

# Sends at full speed until its input ends; says when a megabyte has come back, and at the end how
# many bytes have, all correct.
FLOODS = (
    CONNECTED
    + """
import select, threading
block = bytes(range(256)) * 256
sent, came = [0], 0

def send():
    while not select.select([sys.stdin], [], [], 0)[0]:
        line.sendall(block)
        sent[0] += len(block)
    line.shutdown(socket.SHUT_WR)

thread = threading.Thread(target=send)
thread.start()
while said := line.recv(65536):
    start = came % len(block)
    assert (block + block)[start : start + len(said)] == said, came
    if came < 1 << 20 <= came + len(said):
        print("flows", flush=True)
    came += len(said)
thread.join()
assert came == sent[0], (came, sent[0])
print(came)
"""
)

# Answers each datagram with its contents and the server's node.
DATAGRAMS = """
import os, socket, sys
server = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], int(sys.argv[2])))
print(os.getpid(), flush=True)
while True:
    said, client = server.recvfrom(100)
    server.sendto(said + b" " + os.uname().nodename.encode(), client)
"""

# Sends requests until its input ends; prints each new node that answers, then the lost requests.
# A request whose answer comes late, after a slow move, is not lost.
ASKS = """
import select, socket, sys
line = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
line.connect((sys.argv[1], int(sys.argv[2])))
line.settimeout(0.2)
said = b""
while not said:
    # That somebody listens is known after a second.
    line.send(b"0")
    try:
        said = line.recv(100)
    except OSError:
        pass
line.settimeout(2)
count, answered, node = 0, set(), b""
while not select.select([sys.stdin], [], [], 0.01)[0]:
    count += 1
    line.send(b"%d" % count)
    try:
        while count not in answered:
            said = line.recv(100).split()
            answered.add(int(said[0]))
        if said[1] != node:
            node = said[1]
            print(node.decode(), flush=True)
    except OSError:
        pass
print(len(set(range(1, max(answered))) - answered))
"""

# Makes a connection after the other, until its input ends; says how many. None may be refused.
CONNECTS = """
import select, socket, sys, threading
failed = []

def connect():
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), 120) as line:
            line.sendall(b"1\\n")
            assert line.recv(100).startswith(b"1 ")
    except (OSError, AssertionError) as error:
        failed.append(error)

# That somebody listens is known after a second.
connect()
while failed:
    failed.clear()
    connect()
print("connects", flush=True)
threads = []
while not select.select([sys.stdin], [], [], 0.02)[0]:
    if threading.active_count() < 100:  # the server's backlog holds 128
        threads.append(threading.Thread(target=connect))
        threads[-1].start()
for thread in threads:
    thread.join()
print(len(threads))
sys.exit(repr(failed) if failed else 0)
"""


def addresses_of(node: int) -> tuple[str, str]:
    return node_address(node), node_address(node, ipv6=True)


@pytest.fixture(scope="module")
def trio(ssi: Ssi) -> Iterator[Cluster]:
    """Three nodes with the program."""
    with started_for_talks(ssi, 3) as cluster:
        yield cluster


def test_a_server_at_the_cluster_address(trio: Cluster) -> None:
    with serving(trio, 1, 7000) as pid:
        talks = [ask(trio, node, address, 7000) for node in (1, 2, 3) for address in ADDRESSES]
        for node in ROUND:
            trio.run(3, "migrate", str(node), pid)
            assert {talk.go_on() for talk in talks} == {f"node{node}"}
        wanted = [f"node{node}" for node in (1, *ROUND)]
        for talk in talks:
            count, nodes = talk.end()
            assert count > len(ROUND)
            assert nodes == wanted


@pytest.mark.parametrize("host", [*LOOPBACK, *addresses_of(1), *addresses_of(2)])
def test_a_client(trio: Cluster, host: str) -> None:
    """The client still reaches its server, by its node's own address and by 127.0.0.1."""
    home = 2 if host in addresses_of(2) else 1
    with serving(trio, home, 7001):
        talk = ask(trio, 1, host, 7001)
        for node in ROUND:
            trio.run(3, "migrate", str(node), talk.pid)
            assert trio.run(3, "where_pid", talk.pid) == f"{node}\n"
            assert talk.go_on() == f"node{home}"
        count, nodes = talk.end()
        assert count > len(ROUND)
        assert nodes == [f"node{home}"]


@pytest.mark.parametrize("host", [*LOOPBACK, node_address(1), *ADDRESSES])
def test_both_ends_move(trio: Cluster, host: str) -> None:
    """Client and server meet on another node, part, and come home."""
    with serving(trio, 1, 7008) as pid:
        talk = ask(trio, 1, host, 7008)
        for node in (2, 3, 1):
            for end in pid, talk.pid:
                trio.run(3, "migrate", str(node), end)
                assert talk.go_on() == f"node{node}"
        assert talk.end()[1] == ["node1", "node2", "node3", "node1"]


@pytest.mark.short
@pytest.mark.parametrize("host", addresses_of(1))
@pytest.mark.parametrize("who", ["server", "client"])
def test_half_closed(trio: Cluster, who: str, host: str) -> None:
    """An end that has shut down writing receives the answer, wherever either end is by then."""
    with trio.start(1, *PYTHON, HEARS, "7002") as server:
        assert server.stdin
        pids = {"server": read_line(server)}
        with trio.start(3, *PYTHON, SAYS, host, "7002") as client:
            pids["client"] = read_line(client)
            assert read_line(server) == "heard"
            for node in (2, 3, 1):
                trio.run(1, "migrate", str(node), pids[who])
            server.stdin.write(b"\n")
            server.stdin.flush()
            assert read_line(client) == "100000"


# Reads from its clients at its next line of input.
READS_LATE = """
import os, socket, sys
with socket.create_server(("", 7014), family=socket.AF_INET6, dualstack_ipv6=True) as server:
    print(os.getpid(), flush=True)
    lines = [server.accept()[0] for _ in range(50)]
print("accepted", flush=True)
sys.stdin.readline()
print({line.recv(1) for line in lines})
"""

# Closes its connections, and its kernel forgets them, as after a minute or with a full table.
FORGETS = """
import socket, sys, time
FIN_WAIT2, TCP_REPAIR = 5, 19
for _ in range(50):
    with socket.create_connection((sys.argv[1], 7014)) as line:
        line.shutdown(socket.SHUT_WR)
        while line.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] != FIN_WAIT2:
            time.sleep(0.01)
        line.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
"""


@EACH_ADDRESS
def test_a_closed_connection_stays_closed_on_the_director(trio: Cluster, address: str) -> None:
    """CRIU restores the client's FIN by a packet, which IPVS must not send to the former node."""
    director = int(trio.status()[1]["init_node"])
    source, client = sorted({1, 2, 3} - {director})
    with trio.start(source, *PYTHON, READS_LATE) as server:
        pid = read_line(server)
        trio.run(client, *PYTHON, FORGETS, address)
        assert read_line(server) == "accepted"
        trio.run(source, "migrate", str(director), pid)
        assert server.communicate(b"\n", timeout=60)[0] == b"{b''}\n"


@EACH_ADDRESS
def test_at_full_speed(trio: Cluster, address: str) -> None:
    """No data in transit is lost, in either direction."""
    with trio.start(1, *PYTHON, ECHOES, "7003") as server:
        pid = read_line(server)
        client = trio.start(3, *PYTHON, FLOODS, address, "7003")
        assert read_line(client) == "flows"
        for node in (2, 3, 1):
            trio.run(1, "migrate", str(node), pid)
        said, _ = client.communicate(b"\n", timeout=100)
        assert client.returncode == 0
        assert int(said) > 1 << 20


@EACH_ADDRESS
def test_datagrams(trio: Cluster, address: str) -> None:
    with trio.start(1, *PYTHON, DATAGRAMS, address, "7004") as server:
        pid = read_line(server)
        client = trio.start(3, *PYTHON, ASKS, address, "7004")
        assert read_line(client) == "node1"
        for node in (2, 3, 1):
            trio.run(1, "migrate", str(node), pid)
            assert read_line(client) == f"node{node}"
        lost, _ = client.communicate(b"\n", timeout=60)
        trio.run(1, "kill", pid)
    assert int(lost) <= 3


@pytest.mark.short
def test_a_port_that_is_taken(trio: Cluster) -> None:
    """The server stays, and its clients notice nothing."""
    with serving(trio, 1, 7005) as pid, serving(trio, 2, 7005):
        talk = ask(trio, 3, node_address(1), 7005)
        refused = trio.try_run(3, "migrate", "2", pid)
        assert refused.status == 1
        assert "its port 7005 is in use on the target node (choose another node)" in refused.err
        assert talk.end()[1] == ["node1"]


@EACH_ADDRESS
def test_nobody_is_refused(trio: Cluster, address: str) -> None:
    """Connections that are made while the only server moves."""
    with serving(trio, 1, 7006) as pid:
        client = trio.start(3, *PYTHON, CONNECTS, address, "7006")
        assert read_line(client) == "connects"
        for node in ROUND:
            trio.run(2, "migrate", str(node), pid)
        said, _ = client.communicate(b"\n", timeout=150)
        assert client.returncode == 0
        assert int(said) > len(ROUND)


# Has IPVS rebuild its table again and again, until its input ends.
RESIZES = """
import pathlib, select, sys
factor = pathlib.Path("/proc/sys/net/ipv4/vs/conn_lfactor")
usual = factor.read_text()
print("resizes", flush=True)
while not select.select([sys.stdin], [], [], 0.001)[0]:
    factor.write_text("1")
    factor.write_text(usual)
"""


def test_nobody_is_refused_while_the_directors_table_is_resized(trio: Cluster) -> None:
    """A queued client gets a new entry in the table, and must not find its old entry."""
    director = int(trio.status()[1]["init_node"])
    with trio.start(director, *PYTHON, RESIZES) as resizes:
        assert read_line(resizes) == "resizes"
        test_nobody_is_refused(trio, CLUSTER_ADDRESS)


@EACH_ADDRESS
def test_a_failed_move_resets_no_client_on_the_servers_node(trio: Cluster, address: str) -> None:
    """A queued handshake must pass the director, which gets the client's later packets."""
    node = min({1, 2, 3} - {int(trio.status()[1]["init_node"])})
    with serving(trio, node, 7013) as pid:
        client = trio.start(node, *PYTHON, CONNECTS, address, "7013")
        assert read_line(client) == "connects"
        set_fault(trio, node, "departure-begun criu")
        assert trio.try_run(node, "migrate", str(node % 3 + 1), pid).status == 1
        client.communicate(b"\n", timeout=150)
        assert client.returncode == 0


# Sends a single SYN while its own node's ssid waits in a move, and prints the answer's flags.
KNOCKS = """
import pathlib, socket, struct, subprocess, sys, time
address, port, target, pid = sys.argv[1], int(sys.argv[2]), *sys.argv[3:]
raw = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_TCP)
raw.connect((address, 0))
raw.settimeout(30)
syn = bytearray(struct.pack(">HHIIBBHI", 20001, port, 1, 0, 0x50, 2, 1000, 0))
ends = socket.inet_aton(raw.getsockname()[0]) + socket.inet_aton(address)
syn[16:18] = (-(int.from_bytes(ends + syn) + 6 + len(syn)) % 0xFFFF).to_bytes(2)
reached = pathlib.Path("/run/ssi/proc/1/root/run/ssi/public/fault.reached")
reached.unlink(missing_ok=True)
move = subprocess.Popen(["migrate", target, pid])
while not reached.exists():
    time.sleep(0.05)
raw.send(syn)
reached.write_text("go")
assert move.wait() == 0
reached.unlink()
while (answer := raw.recv(100)[20:])[:4] != struct.pack(">HH", port, 20001):
    pass
print(hex(answer[13]))
"""


@pytest.mark.parametrize("after_director", [0, 1])
def test_a_client_on_the_source_need_not_repeat_its_syn(trio: Cluster, after_director: int) -> None:
    """After a long move, TCP has given up repeating."""
    node = (int(trio.status()[1]["init_node"]) - 1 + after_director) % 3 + 1
    port = 7030 + after_director
    with serving(trio, node, port) as pid:
        set_fault(trio, node, "departure-dumped wait")
        words = CLUSTER_ADDRESS, str(port), str(node % 3 + 1), pid
        assert trio.run(node, *PYTHON, KNOCKS, *words) == "0x12\n"


SAME_PORT = (
    CONNECTED
    + """
import subprocess
line.close()
pid, second, third = sys.argv[3:]
for node in second, third:
    with socket.socket() as line:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        line.bind(("", 20000))
        line.connect((sys.argv[1], int(sys.argv[2])))
        if node == second:
            subprocess.run(["migrate", second, pid], check=True)
        line.sendall(b"on\\n")
        print(line.recv(100).decode(), end="")
        line.shutdown(socket.SHUT_WR)
        assert not line.recv(100)
    subprocess.run(["migrate", third, pid], check=True)
"""
)


@pytest.mark.parametrize("place", [0, 2], ids=["from-director", "to-director"])
def test_a_new_client_has_the_port_of_a_connection_that_moved(trio: Cluster, place: int) -> None:
    """The director remembers a closed connection and its node for two minutes."""
    director = int(trio.status()[1]["init_node"])
    nodes = sorted({1, 2, 3} - {director})
    nodes.insert(place, director)
    first, second, third = nodes
    with serving(trio, first, 7014 + place) as pid:
        words = CLUSTER_ADDRESS, str(7014 + place), pid, str(second), str(third)
        assert trio.python(second, SAME_PORT, *words) == f"on node{second}\non node{third}\n"


# Connects from port 20000 at each line of its input, and ends that connection at the next line.
FROM_ONE_PORT = """
import socket, sys, time
address = sys.argv[1], int(sys.argv[2])
print("ready", flush=True)
while sys.stdin.readline():
    deadline = time.monotonic() + 30
    while True:
        line = socket.socket()
        line.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        line.bind(("", 20000))
        if not line.connect_ex(address):
            break
        line.close()
        assert time.monotonic() < deadline, "refused"
        time.sleep(0.005)
    print("connected", flush=True)
    sys.stdin.readline()
    line.sendall(b"on\\n")
    said = line.recv(100)
    line.shutdown(socket.SHUT_WR)
    assert not line.recv(100)
    line.close()
    print(said.decode(), end="", flush=True)
"""


@pytest.mark.parametrize("event", ["move", pytest.param("takeover", marks=pytest.mark.slow)])
def test_a_new_client_has_the_port_of_a_connection_without_a_listener(
    trio: Cluster, event: str
) -> None:
    """The director learns of a connection whose port is not in its table."""
    director = int(trio.status()[1]["init_node"])
    second, third = sorted({1, 2, 3} - {director})
    port = 7040 + (event == "takeover")
    with trio.start(third, *PYTHON, FROM_ONE_PORT, CLUSTER_ADDRESS, str(port)) as client:

        def go_on() -> str:
            os.write(client.stdin.fileno(), b"\n")
            return read_line(client)

        assert read_line(client) == "ready"
        os.write(client.stdin.fileno(), b"\n")
        with trio.start(director if event == "move" else third, *PYTHON, ECHOES, str(port)) as old:
            pid = read_line(old)
            assert read_line(client) == "connected"
            if event == "move":
                trio.run(second, "migrate", str(third), pid)
            else:
                # The director gives the node the weight 0; the other nodes remove the port.
                listed = f"grep -q ':{port:04X} *Route *[1-9]' /proc/net/ip_vs"
                for node in director, second, third:
                    trio.run(node, "sh", "-c", f"while {listed}; do sleep 0.1; done")
                trio.crash(director)
            assert go_on() == "on"
        trio.reset(1, 2, 3)
        with serving(trio, second, port):
            assert go_on() == "connected"
            assert go_on() == f"on node{second}"


@pytest.mark.slow
def test_the_director_dies_from_where_it_has_come(trio: Cluster) -> None:
    """One death takes the server's former node, the server's ghost and the director."""
    director = int(next(iter(trio.status().values()))["init_node"])
    target, client = {1, 2, 3} - {director}
    with trio.start(director, "python3", PROGRAM, "serve", "7007") as server:
        pid = read_line(server)
        talk = ask(trio, client, CLUSTER_ADDRESS, 7007)
        trio.run(client, "migrate", str(target), pid)
        trio.crash(director)
        assert talk.end()[1] == [f"node{director}", f"node{target}"]
        trio.run(client, "kill", pid)
    trio.reset(1, 2, 3)


WRITES_TO_CLOSED = """
import os, socket, subprocess, sys, time
host = sys.argv[1]
server = socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
client = socket.create_connection(server.getsockname()[:2])
peer, _ = server.accept()
server.close()
if child := os.fork():
    client.close()
    peer.recv(1)
    peer.close()
    exit(os.waitpid(child, 0)[1] != 0)
peer.close()
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
client.send(b"x")
assert client.recv(1) == b""
deadline = time.monotonic() + 20
try:
    while time.monotonic() < deadline:
        client.send(b"x")
        time.sleep(0.1)
except BrokenPipeError:
    print("EPIPE")
"""


@pytest.mark.parametrize("address", LOOPBACK)
def test_a_write_to_a_closed_peer_fails_after_a_migration(trio: Cluster, address: str) -> None:
    assert trio.python(1, WRITES_TO_CLOSED, address) == "EPIPE\n"
