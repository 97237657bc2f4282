# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's programs that rely on more of init than a start and a stop."""

import pytest

from ssi.testing import wait_until
from support.clusters import started
from support.packages import install_packages

NGINX = """
echo 'pid /srv/pid; error_log /srv/log; worker_processes 2; events {}' >/srv/conf
printf 'path = /usr/sbin/nginx\\nargs = -c /srv/conf\\n' >/srv/keep
spawndaemon -F 2 -r /srv/keep
"""


@pytest.fixture(scope="module")
def trio(ssi):
    with started(ssi, 3, "-m", "400") as cluster:
        install_packages(cluster, "rsyslog", "logrotate", "nginx", node=2)
        yield cluster


def test_keepalive_follows_an_nginx_that_replaces_itself(trio):
    def read_master():
        return trio.try_run(2, "cat", "/srv/pid").out.strip()

    def is_kept(pid):
        return f"ok 2 {pid} 0/" in " ".join(trio.run(2, "spawndaemon", "-L").split())

    trio.run(2, "sh", "-ec", NGINX)
    wait_until(lambda: is_kept(read_master()), "nginx is a daemon")
    old = read_master()
    trio.run(2, "kill", "-USR2", old)
    wait_until(lambda: read_master() not in {"", old}, "the new master runs")
    new = read_master()
    trio.run(2, "kill", "-QUIT", old)
    wait_until(lambda: is_kept(new), "keepalive follows the new master")


def test_rc_local_runs(trio):
    script = "printf '#!/bin/sh\\nhostname >>/srv/local\\n' >/etc/rc.local; chmod +x /etc/rc.local"
    trio.run(2, "sh", "-ec", f"{script}; telinit q")
    trio.node(2).wait_until("systemctl", "is-active", "rc-local")
    assert trio.run(3, "cat", "/srv/local") == "node1\n"


def test_rsyslog_gets_the_lines_of_all_nodes(trio):
    def check(word, *nodes):
        def count():
            return trio.try_run(3, "cat", "/var/log/auth.log").out.count(f"probe: {word}")

        for node in nodes:
            trio.run(node, "logger", "-p", "auth.notice", "-t", "a probe", word, str(node))
            trio.run(node, "logger", "-t", "plain", word, str(node))
        wait_until(lambda: count() == len(nodes), f"auth.log has the {word} lines")
        trio.node(3).wait_until("grep", f"plain: {word} 3", "/var/log/syslog")
        assert trio.run(3, "journalctl", "-t", "plain").count(word) == len(nodes)

    check("first", 1, 2, 3)
    trio.run(2, "logrotate", "-f", "/etc/logrotate.d/rsyslog")
    check("rotated", 1, 2, 3)
    trio.crash(1)
    check("failover", 2, 3)
    trio.run(2, "sh", "-ec", "dpkg --purge rsyslog; telinit q; logger purged")
    trio.node(2).wait_until("grep", "purged", "/var/log/syslog")
