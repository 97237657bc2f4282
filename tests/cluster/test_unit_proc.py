# SPDX-License-Identifier: GPL-2.0-or-later
"""A service that runs once sees the whole cluster in /proc; one on each node sees its node."""

import pytest

from ssi.testing import wait_until
from support.clusters import CPUS, started

LOOK = """#!/bin/sh
echo $(grep -c '^cpu[0-9]' /proc/stat) $(pidof beacon | wc -w) >/srv/seen-$1-$SSI_NODE
exec sleep infinity
"""
SCRIPT = """#!/bin/sh
### BEGIN INIT INFO
# Provides: script
# Default-Start: 2 3 4 5
### END INIT INFO
. /lib/lsb/init-functions
[ $1 = stop ] || SSI_NODE=1 look $1 >/dev/null 2>&1 &
"""
WHOLE, LOCAL = [str(2 * int(CPUS)), "1"], [CPUS, "0"]


@pytest.fixture(scope="module")
def duo(ssi):
    """Node 2 runs a process called beacon."""
    with started(ssi, 2) as cluster:
        cluster.write_program("/usr/local/bin/look", LOOK)
        cluster.run(1, "cp", "/bin/sleep", "/srv/beacon")
        cluster.run(2, "sh", "-c", "setsid /srv/beacon infinity </dev/null >/dev/null 2>&1 &")
        wait_until(lambda: cluster.try_run(1, "pidof", "beacon").out, "node 1 sees it")
        yield cluster


def read_seen(cluster, name):
    path = f"/srv/seen-{name}-1"
    return wait_until(lambda: cluster.try_run(1, "cat", path).out, f"{path} is written").split()


def write_unit(cluster, name, *lines):
    text = "\n".join(["[Service]", *lines, ""]).encode()
    cluster.run(1, "tee", f"/etc/systemd/system/{name}.service", given=text)


def add_line(cluster, line):
    cluster.run(1, "sh", "-c", 'echo "$0" >>/etc/inittab.ssi && telinit q', line)


@pytest.mark.parametrize(
    ("name", "line", "wanted"),
    [
        ("plain", "", WHOLE),
        ("modest", "Environment=SSI_PROC=local", LOCAL),
        ("sandboxed", "ProtectKernelTunables=yes", WHOLE),
        ("blind", "ProtectProc=invisible", LOCAL),
    ],
)
def test_a_unit_that_runs_once(duo, name, line, wanted):
    write_unit(duo, name, f"ExecStart=look {name}", line)
    duo.run(1, "systemctl", "start", name)
    assert read_seen(duo, name) == wanted


def test_a_unit_on_all_nodes_sees_its_own(duo):
    write_unit(duo, "each", "ExecStart=look each")
    add_line(duo, "each:2345:service@all:each")
    duo.run(1, "systemctl", "start", "each")
    assert read_seen(duo, "each") == LOCAL


def test_an_init_script_and_its_own_action(duo):
    duo.write_program("/etc/init.d/script", SCRIPT)
    for action in "start", "rotate":
        duo.run(1, "/etc/init.d/script", action)
        assert read_seen(duo, action) == WHOLE


def test_an_entry_and_a_program_of_keepalive(duo):
    add_line(duo, "look:2345:respawn:look entry")
    assert read_seen(duo, "entry") == WHOLE
    duo.run(1, "tee", "/etc/kept", given=b"path = /usr/local/bin/look\nargs = kept\n")
    duo.run(1, "spawndaemon", "-F", "1", "-r", "/etc/kept")
    assert read_seen(duo, "kept") == WHOLE


def test_the_clusters_proc_keeps_a_sandbox_closed(duo):
    checks = (
        "pidof beacon",
        "test ! -w /proc/sys/kernel/domainname",
        "test ! -e /proc/self/../../../../srv/beacon",
        "test ! -e /proc/self/../../srv/beacon",
        "sh -c '! echo 2 >/proc/self/goto'",
    )
    commands = (f"ExecStart={check}" for check in checks)
    sandbox = "ProtectKernelTunables=yes", "InaccessiblePaths=/srv"
    write_unit(duo, "closed", "Type=oneshot", *sandbox, *commands)
    duo.run(1, "systemctl", "start", "closed")
