# SPDX-License-Identifier: GPL-2.0-or-later
"""127.0.0.1, ::1 and the sockets of /run lead to a server on any node."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from ssi.common import wire
from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.host.paths import TOP
from ssi.node.cluster.cluster import SAVED
from ssi.node.cluster.state.listeners import EVERY_PORT
from ssi.node.cluster.state.replica import Snapshot
from ssi.testing import wait_until
from support.clusters import Cluster, answers, kill_daemon, stop_daemon
from support.marks import slowly

PROGRAM = (TOP / "tests/programs/localhost.py").read_text()
REFUSED = "ConnectionRefusedError"

# Opens ports for one client each, as FTP does, and has a client on another node connect at once.
AT_ONCE = """
import socket, subprocess, sys
CLIENT = '''
import socket, sys
for port in sys.stdin:
    print(socket.socket().connect_ex((sys.argv[1], int(port))), flush=True)
'''
argv = ["onnode", "3", "python3", "-c", CLIENT, sys.argv[1]]
with subprocess.Popen(argv, stdin=-1, stdout=-1, text=True) as client:
    for _ in range(10):
        with socket.create_server((sys.argv[1], 0)) as server:
            print(server.getsockname()[1], file=client.stdin, flush=True)
            print(client.stdout.readline().strip(), end="")
"""

# The client shuts its half; the server answers when IPVS would have forgotten the connection.
LATE = """
import socket, subprocess, sys, time
CLIENT = '''
import socket, sys
line = socket.create_connection((sys.argv[1], 7110), 200)
line.shutdown(socket.SHUT_WR)
print(sum(map(len, iter(lambda: line.recv(65536), b""))))
'''
with socket.create_server(("", 7110)) as server:
    with subprocess.Popen(["onnode", "3", "python3", "-c", CLIENT, sys.argv[1]]):
        with server.accept()[0] as line:
            time.sleep(135)
            line.sendall(bytes(10_000_000))
"""


def ask(cluster: Cluster, node: int, where: str, *environment: str) -> str:
    argv = "env", *environment, "python3", "-c", PROGRAM, "ask", *where.split()
    return cluster.run(node, *argv).strip()


def hear(process: subprocess.Popen[bytes], *, prompt: bool = False) -> str:
    assert process.stdin
    assert process.stdout
    if prompt:
        process.stdin.write(b"\n")
        process.stdin.flush()
    return process.stdout.readline().decode().strip()


def tell(process: subprocess.Popen[bytes], word: str) -> str:
    assert process.stdin
    process.stdin.write(word.encode())
    return hear(process, prompt=True)


def read_saved(cluster: Cluster) -> Snapshot:
    argv = "exec", "-c", str(cluster.number), "--ramdisk", "1", "--", "cat", str(SAVED)
    return wire.load(Snapshot, wire.decode(cluster.ssi(*argv).encode()))


def wait_quiet(cluster: Cluster) -> None:
    def is_quiet() -> bool:
        state = read_saved(cluster).state
        return EVERY_PORT not in state.listeners.find_told(state.view)

    wait_until(is_quiet, "no node watches every port")


@contextlib.contextmanager
def running(
    cluster: Cluster, node: int, words: str, *prefix: str
) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """Yield a process of the program, and its first line."""
    process = cluster.start(node, *prefix, "python3", "-c", PROGRAM, *words.split())
    try:
        yield process, hear(process)
    finally:
        process.terminate()
        process.communicate(timeout=60)


@pytest.mark.parametrize("kind", ["tcp", "udp"])
@pytest.mark.parametrize(
    ("bound", "asked", "seen"),
    [
        ("127.0.0.1", "127.0.0.1", "127.0.0.1"),
        ("::1", "::1", "::1"),
        ("::", "0.0.0.0", "::ffff:127.0.0.1"),
        pytest.param("0.0.0.0", "::ffff:127.0.0.1", "127.0.0.1", marks=pytest.mark.slow),
    ],
)
def test_a_server_sees_a_local_client(
    trio: Cluster, kind: str, bound: str, asked: str, seen: str
) -> None:
    with running(trio, 2, f"serve {kind} {bound} 7100"):
        assert ask(trio, 1, f"{kind} {asked} 7100") == f"node2 {seen} 1"
        assert ask(trio, 3, f"{kind} {asked} 7100", f"SOURCE={asked}") == f"node2 {seen} 1"
        if kind == "udp":
            assert ask(trio, 3, f"udp {asked} 7100", "SIZE=60000") == f"node2 {seen} 60000"


@pytest.mark.parametrize("kind", ["tcp", "udp"])
def test_the_own_node_comes_first(trio: Cluster, kind: str) -> None:
    where = f"{kind} 127.0.0.1 7101"
    with running(trio, 2, f"serve {where}"), running(trio, 3, f"serve {where}"):
        assert [ask(trio, node, where)[:5] for node in (1, 2, 3)] == ["node2", "node2", "node3"]
        assert ask(trio, 1, where, "SSI_NET=local") == REFUSED
        assert ask(trio, 3, where, "SSI_NET=local").startswith("node3")
        for address in CLUSTER_ADDRESS, "192.168.50.2", "::1":
            assert ask(trio, 3, f"{kind} {address} 7101") == REFUSED
    wait_until(lambda: ask(trio, 1, where) == REFUSED, "the port is closed")


@pytest.mark.short
@pytest.mark.parametrize("address", ["127.0.0.1", CLUSTER_ADDRESS])
def test_a_port_is_reachable_when_listen_returns(trio: Cluster, address: str) -> None:
    assert trio.python(2, AT_ONCE, address) == "0" * 10


@pytest.mark.parametrize("address", ["::1", CLUSTER_ADDRESS])
@pytest.mark.parametrize(("server", "client"), [(2, 1), (1, 3), (3, 3)])
def test_a_quiet_listener_is_found(trio: Cluster, address: str, server: int, client: int) -> None:
    """Node 1 is the director. The clients' sockets are nonblocking."""
    wait_quiet(trio)
    with (
        running(trio, server, "open tcp :: 0") as (opener, _),
        running(trio, client, f"knock tcp {address} 0") as (knocker, _),
    ):
        assert tell(knocker, tell(opener, "listen")) == "connected"
        assert tell(knocker, tell(opener, "bind")) == REFUSED
        assert tell(knocker, tell(opener, "listen")) == "connected", "on the refused port"


CHURN = """
import socket
for _ in range(300):
    with socket.create_server(("127.0.0.1", 0)) as server:
        socket.create_connection(server.getsockname()).close()
"""
SCAN = """
import socket
print(*{socket.socket().connect_ex(("127.0.0.1", port)) for port in range(62000, 62300)})
"""


def test_no_node_hears_of_each_listener_or_refusal(trio: Cluster) -> None:
    wait_quiet(trio)
    before = read_saved(trio).index
    trio.python(2, CHURN)
    assert int(trio.python(2, SCAN)) == errno.ECONNREFUSED
    assert read_saved(trio).index - before < 100


@pytest.mark.slow
@pytest.mark.parametrize("address", ["127.0.0.1", CLUSTER_ADDRESS])
def test_a_silent_node_hides_no_quiet_listener(trio: Cluster, address: str) -> None:
    wait_quiet(trio)
    silent = trio.status()[3]["pid"]
    with (
        running(trio, 2, "open tcp :: 0") as (opener, _),
        running(trio, 1, f"knock tcp {address} 0") as (knocker, _),
    ):
        os.killpg(silent, signal.SIGSTOP)
        try:
            assert tell(knocker, tell(opener, "listen")) == "connected"
        finally:
            os.killpg(silent, signal.SIGCONT)
        assert tell(knocker, tell(opener, "bind")) == REFUSED
    assert trio.status()[3]["pid"] == silent


@pytest.mark.slow
def test_a_quiet_listener_is_found_at_an_ipv6_address_of_the_cluster(trio: Cluster) -> None:
    address = "fd98:6bff:c543::201"
    add = f"echo '<cvip><ip_addr>{address}</ip_addr></cvip>' >>/etc/cvip.conf"
    trio.run(1, "sh", "-c", add)
    try:
        with running(trio, 2, "serve tcp :: 7106"):
            wait_until(lambda: address in trio.run(3, "cluster", "-a"), "the address is known")
            wait_until(lambda: ask(trio, 3, f"tcp {address} 7106")[:5] == "node2", "it is served")
        test_a_quiet_listener_is_found(trio, address, 2, 3)
    finally:
        trio.run(1, "rm", "/etc/cvip.conf")


# The commands of `onnode` outlive their node's ssid.
@pytest.mark.slow
@pytest.mark.parametrize("killed", [2, 3])
def test_a_quiet_listener_is_found_while_an_ssid_restarts(trio: Cluster, killed: int) -> None:
    wait_quiet(trio)
    with (
        running(trio, 1, "open tcp :: 0", "onnode", "2") as (opener, _),
        running(trio, 1, "knock tcp ::1 0", "onnode", "3") as (knocker, _),
    ):
        kill_daemon(trio, killed)
        assert tell(knocker, tell(opener, "listen")) == "connected"
    trio.reset(1, 2, 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stopped", "for_s", "address", "result"),
    [
        pytest.param(2, 20, "::1", "connected", id="server"),
        pytest.param(3, 20, "::1", "connected", id="client"),
        pytest.param(2, 20, CLUSTER_ADDRESS, "connected", id="balanced"),
        pytest.param(2, 80, "::1", "TimeoutError", id="long"),
    ],
)
def test_a_stopped_ssid_gets_no_client_refused(
    trio: Cluster, stopped: int, for_s: int, address: str, result: str
) -> None:
    wait_quiet(trio)
    with (
        running(trio, 1, "open tcp :: 0", "onnode", "2") as (opener, _),
        running(trio, 1, f"knock tcp {address} 0", "onnode", "3") as (knocker, _),
        stop_daemon(trio, stopped, for_s),
    ):
        wait_until(lambda: not answers(trio, stopped), "ssid has stopped")
        assert tell(knocker, tell(opener, "listen")) == result


def test_a_quiet_listener_moves(trio: Cluster) -> None:
    wait_quiet(trio)
    with (
        running(trio, 2, "open tcp :: 0") as (opener, pid),
        running(trio, 2, "knock tcp ::1 0") as (knocker, _),
    ):
        port = tell(opener, "listen")
        trio.run(1, "migrate", "3", pid)
        assert tell(knocker, port) == "connected"


@pytest.mark.parametrize("server", [1, 2])
def test_a_wildcard_server_answers_from_the_asked_address(trio: Cluster, server: int) -> None:
    with running(trio, server, "serve udp 0.0.0.0 7102"):
        for node, address in (2, CLUSTER_ADDRESS), (3, CLUSTER_ADDRESS), (3, f"node{server}"):
            assert ask(trio, node, f"udp {address} 7102") == f"node{server} 192.168.50.{node} 1"


def test_the_clusters_address_has_a_name(trio: Cluster) -> None:
    assert trio.run(3, "getent", "hosts", "cluster").split() == [CLUSTER_ADDRESS, "cluster"]


@pytest.mark.short
def test_sockets_in_run(trio: Cluster) -> None:
    try:
        with running(trio, 2, "serve tcp /run/one.sock"), running(trio, 2, "serve udp /run/two"):
            assert ask(trio, 1, "tcp /var/run/one.sock") == "node2 unix 1"
            assert ask(trio, 3, "udp /run/two", "SOURCE=/run/three") == "node2 unix 1"
            assert ask(trio, 1, "tcp /run/one.sock", "SSI_NET=local") == "FileNotFoundError"
            assert ask(trio, 1, "tcp /run/other.sock") == "FileNotFoundError"
        assert ask(trio, 1, "tcp /run/one.sock") == REFUSED
        trio.run(3, "rm", "/run/one.sock")
        with running(trio, 3, "serve tcp /run/one.sock"):
            assert ask(trio, 2, "tcp /run/one.sock") == "node3 unix 1"
    finally:
        trio.run(1, "sh", "-c", "rm -f /run/one.sock /run/two /run/three")


@pytest.mark.parametrize("where", ["tcp 127.0.0.1", "udp ::1", *slowly("tcp ::1", "udp 127.0.0.1")])
def test_both_ends_move(trio: Cluster, where: str) -> None:
    with contextlib.ExitStack() as stack:
        _, server = stack.enter_context(running(trio, 1, f"serve {where} 7103"))
        client, pid = stack.enter_context(running(trio, 2, f"keep {where} 7103"))
        floods = [stack.enter_context(running(trio, n, f"flood {where} 7103"))[0] for n in (1, 3)]
        for moved, node, serves in (server, 3, 3), (pid, 1, 3), (server, 2, 2):
            trio.run(1, "migrate", str(node), moved)
            assert hear(client, prompt=True).startswith(f"node{serves}")
            if moved == server:
                assert [*map(hear, floods)] == [f"node{serves}"] * 2
        assert [hear(flood, prompt=True) for flood in floods] == ["done"] * 2


@pytest.mark.parametrize(
    ("address", "asker", "mover"),
    [
        ("127.0.0.1", 1, "server"),
        ("::1", 2, "server"),
        (CLUSTER_ADDRESS, 1, "server"),
        ("127.0.0.1", 1, "client"),
        ("::1", 2, "client"),
    ],
)
def test_a_late_answer_arrives_after_a_move(trio, address, asker, mover):
    bound = "0.0.0.0" if address == CLUSTER_ADDRESS else address
    with (
        running(trio, 2, f"linger udp {bound} 7106") as (server, server_pid),
        running(trio, asker, f"keep udp {address} 7106") as (client, client_pid),
    ):
        client.stdin.write(b"\n")
        client.stdin.flush()
        assert hear(server) == "asked"
        trio.run(1, "migrate", "3", server_pid if mover == "server" else client_pid)
        # A restored client counts as a server until its node's next report.
        with running(trio, 3, "serve udp 127.0.0.1 7107"):
            hear(server, prompt=True)
        assert hear(client).startswith("node3" if mover == "server" else "node2")


@pytest.mark.parametrize("kind", ["tcp", "udp"])
def test_a_client_that_is_preempted_in_its_call_is_not_refused(trio: Cluster, kind: str) -> None:
    """The server may begin to move between a client's look at the table and its packet."""
    where = f"{kind} 127.0.0.1 7105"
    with (
        running(trio, 1, f"serve {where}") as (_, server),
        running(trio, 3, f"crowd {where}") as (crowd, first),
    ):
        assert first == "asks"
        for node in 2, 1, 2, 1, 2, 1:
            trio.run(1, "migrate", str(node), server)
        assert hear(crowd, prompt=True) == "done"


@pytest.mark.slow
def test_localhost_outlives_daemons_but_not_the_servers_node(trio: Cluster) -> None:
    where = "tcp 127.0.0.1 7104"
    # A command of `ssi exec` ends with its node's ssid.
    detached = 'setsid -f python3 -c "$@" </dev/null >/dev/null 2>&1'
    trio.run(3, "sh", "-c", detached, "sh", PROGRAM, "serve", *where.split())
    wait_until(lambda: ask(trio, 2, where) != REFUSED, "the server listens")
    for node in 2, 3:
        kill_daemon(trio, node)
    trio.reset(1, 2, 3)
    with running(trio, 2, f"keep {where}") as (client, _):
        assert hear(client, prompt=True).startswith("node3")
        trio.crash(3)
        wait_until(lambda: ":7104" not in trio.run(2, "ss", "-tn", "state", "established"), "reset")
        assert hear(client, prompt=True) == "ConnectionAbortedError"
        assert ask(trio, 2, where) == REFUSED
    trio.reset(1, 2, 3)
    with running(trio, 3, f"serve {where}"):
        assert ask(trio, 2, where).startswith("node3")


@pytest.mark.slow
def test_a_half_closed_connection_lasts(trio: Cluster) -> None:
    said = trio.try_run(2, "python3", "-c", LATE, CLUSTER_ADDRESS, timeout_s=240)
    assert said.out == "10000000\n", said


LISTENS_A_LOT = """\
import concurrent.futures, resource, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 2000))
def listen(port):
    return socket.create_server(("127.0.0.1", port))
servers = [*concurrent.futures.ThreadPoolExecutor(50).map(listen, range(21000, 20020, -1))]
try:
    for port in range(20020, 19990, -1):
        servers.append(listen(port))
except OSError as error:
    print(error.errno, end=" ")
refused = socket.socket(type=socket.SOCK_DGRAM)
for _ in range(2):
    try:
        refused.bind(("127.0.0.1", 19000))
    except OSError as error:
        print(error.errno, end=" ")
print(port + 1, flush=True)
input()
"""


def test_a_port_that_other_nodes_would_not_reach_is_refused(trio):
    server = trio.start(2, "python3", "-c", LISTENS_A_LOT)
    *errors, last = map(int, server.stdout.readline().split())
    try:
        assert errors == [errno.ENOBUFS] * 3
        for port in 21000, last:
            trio.run(1, "bash", "-c", f": </dev/tcp/127.0.0.1/{port}")
    finally:
        server.communicate(b"\n")


QUIET_A_LOT = """\
import concurrent.futures, resource, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 2000))
def listen(_):
    return socket.create_server(("127.0.0.1", 0))
servers = [*concurrent.futures.ThreadPoolExecutor(50).map(listen, range(980))]
try:
    servers += map(listen, range(30))
except OSError as error:
    print(error.errno, end=" ")
print(max(server.getsockname()[1] for server in servers), flush=True)
input()
"""


def test_quiet_listeners_count_for_the_limit(trio):
    server = trio.start(2, "python3", "-c", QUIET_A_LOT)
    *errors, highest = map(int, server.stdout.readline().split())
    try:
        assert errors == [errno.ENOBUFS]
        trio.run(1, "bash", "-c", f": </dev/tcp/127.0.0.1/{highest}")
    finally:
        server.communicate(b"\n")


PROBES_ITSELF = """
import errno, os, socket, subprocess, threading
server = socket.create_server(("127.0.0.1", 0))
refused = threading.Event()

def probe():
    while True:
        with socket.socket(socket.AF_INET6) as client:
            if client.connect_ex(("::1", server.getsockname()[1])) == errno.ECONNREFUSED:
                refused.set()

threading.Thread(target=probe, daemon=True).start()
for node in "232":
    refused.wait()
    subprocess.run(["migrate", node, str(os.getpid())], check=True)
    refused.clear()
    if not refused.wait(30):
        exit(f"connect blocks on node{node}")
print("refused")
"""


def test_a_server_that_migrates_is_still_refused_in_the_other_family(trio):
    """A client of the name `localhost` tries ::1 before 127.0.0.1."""
    assert trio.python(1, PROBES_ITSELF) == "refused\n"
