# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's servers as they are installed: each answers its own client on every node."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, started
from support.packages import install_packages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3000)]

GET = "curl -sS --noproxy '*' -o /dev/null http://localhost:"

# Package: its unit, and a client's command. No two of these listen on one port.
SERVERS = {
    "postgresql": ("postgresql@17-main", "su postgres -c \"psql -c 'select 1'\""),
    "mariadb-server": ("mariadb", "mariadb -e 'select 1'"),
    "memcached": ("memcached", "memcstat --servers=localhost"),
    "apache2": ("apache2", f"{GET}80"),
    "unbound": ("unbound", "dig +tries=1 @127.0.0.1 localhost && unbound-control status"),
    "beanstalkd": ("beanstalkd", "printf 'stats\\r\\nquit\\r\\n' | nc localhost 11300 | grep OK"),
    "vsftpd": ("vsftpd", "curl -sS --noproxy '*' -u guest:guest ftp://localhost/"),
    # Without this header, tinyproxy forwards the request to itself, and may close without a reply.
    "tinyproxy": ("tinyproxy", f"{GET}8888 --fail -H 'Host: tinyproxy.stats'"),
    "privoxy": ("privoxy", f"{GET}8118"),
    "supervisor": ("supervisor", "supervisorctl pid"),
    "haproxy": ("haproxy", "echo 'show info' | nc -U /run/haproxy/admin.sock | grep Pid"),
    "snmpd": ("snmpd", "snmpget -v2c -r0 -c public localhost 1.3.6.1.2.1.1.1.0"),
    "ngircd": ("ngircd", "printf 'NICK a\\nUSER a 0 * a\\nQUIT\\n' | nc localhost 6667 | grep :"),
    "dictd": ("dictd", "dict -h localhost -I"),
    "gearman-job-server": ("gearman-job-server", "gearadmin --server-version"),
    "nats-server": ("nats-server", "printf 'PING\\r\\n' | nc -N localhost 4222 | grep INFO"),
    "prometheus-pushgateway": ("prometheus-pushgateway", f"{GET}9091/metrics"),
    "uuid-runtime": ("uuidd.socket", "uuidd --time"),
    "rpcbind": ("rpcbind.socket", "rpcinfo -p localhost"),
    "exim4-daemon-light": ("exim4", "printf 'QUIT\\r\\n' | nc localhost 25 | grep ^2"),
}
CLIENTS = ("curl", "libmemcached-tools", "bind9-dnsutils", "snmp", "dict", "gearman-tools")
RECOMMENDED = ("dns-root-data",)

each_server = pytest.mark.parametrize("package", SERVERS)


@pytest.fixture(scope="module")
def trio(ssi: Ssi) -> Iterator[Cluster]:
    """Three nodes; node 1 runs init, and node 2 installs the packages."""
    with started(ssi, 3, "-m", "1200") as cluster:
        install_packages(cluster, *SERVERS, *CLIENTS, *RECOMMENDED, node=2)
        cluster.run(2, "sh", "-c", "useradd -m guest; echo guest:guest | chpasswd; sync")
        yield cluster


def answers(cluster: Cluster, package: str, node: int) -> bool:
    return cluster.try_run(node, "timeout", "20", "sh", "-c", SERVERS[package][1]).status == 0


def wait_answers(cluster: Cluster, package: str) -> None:
    """Under systemd too, a service of Type=simple may not listen yet when its start returns."""
    first, *others = sorted(cluster.status())
    wait_until(lambda: answers(cluster, package, first), f"{package} answers", timeout=300)
    for node in others:
        cluster.run(node, "timeout", "20", "sh", "-c", SERVERS[package][1])


@each_server
def test_a_server_answers_stops_and_restarts(trio: Cluster, package: str) -> None:
    unit = SERVERS[package][0]
    wait_answers(trio, package)
    trio.run(3, "systemctl", "stop", *{unit, unit.removesuffix(".socket")})
    assert not answers(trio, package, 2)
    trio.run(2, "systemctl", "restart", unit)
    wait_answers(trio, package)


@pytest.fixture(scope="module")
def survivors(trio: Cluster) -> Cluster:
    trio.crash(1)
    return trio


@each_server
def test_a_server_comes_back_once(survivors: Cluster, package: str) -> None:
    wait_answers(survivors, package)
    shown = survivors.run(3, "systemctl", "show", "-P", "Nodes,NRestarts", SERVERS[package][0])
    assert shown.split() == ["2", "0"]
