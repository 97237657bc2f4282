# SPDX-License-Identifier: GPL-2.0-or-later
"""The notifiers of /proc: ssid is killed while a notifier waits for it, or a notifier is killed."""

from __future__ import annotations

import shlex

import pytest

from ssi.testing import wait_until
from support.clusters import FIND_DAEMON, answers, run_in_ramdisk, set_fault, started
from support.programs import render_sleep

# While node 2 is silent, each lookup of an unknown PID takes two seconds, one after the other.
STAY_SILENT = f"""{FIND_DAEMON}
until [ -e /sysroot/root/reached ]; do sleep 0.1; done
kill -STOP $daemon
touch /sysroot/root/silent
until [ -e /sysroot/root/killed ]; do sleep 0.1; done
kill -CONT $daemon
"""

# $1 is a process of the userland. A notice about a PID is a write of 38 or 39 bytes, in state D.
KILL_AT_NOTICE = f"""{FIND_DAEMON}
until [ -e /run/ssi/public/fault.reached ]; do sleep 0.1; done
touch /sysroot/root/reached
until [ -e /sysroot/root/silent ]; do sleep 0.1; done
for n in $(seq 4000000 4000015); do [ -e /proc/$1/root/proc/$n ] & done
until grep -qs '^[0-9]* ' /proc/$!/syscall; do sleep 0.1; done
echo go >/run/ssi/public/fault.reached
until grep -ls '^State:.D' /proc/[0-9]*/task/*/status | sed s/status/syscall/ | xargs -r cat |
    grep -q '^1 0x[0-9a-f]* 0x[0-9a-f]* 0x2[67] '
do sleep 0.1; done
kill -9 $daemon
touch /sysroot/root/killed
"""

KILL_NOTIFIERS = """
for p in /proc/[0-9]*; do ! grep -qsx notifier $p/comm || { kill -9 ${p#/proc/}; echo $p; }; done
"""


@pytest.fixture(scope="module")
def cluster(ssi):
    with started(ssi, 3) as three:
        yield three


def test_a_new_daemon_answers_the_lookup(cluster):
    moving, staying = (cluster.run(n, "sh", "-c", render_sleep(1000)).strip() for n in (1, 3))
    for node, script in (2, STAY_SILENT), (3, KILL_AT_NOTICE):
        command = shlex.join(["setsid", "sh", "-c", script, "-", staying])
        run_in_ramdisk(cluster, node, f"{command} </dev/null >/dev/null 2>&1 &")
    set_fault(cluster, 3, "arrival-begun wait")
    cluster.run(1, "sh", "-c", f"migrate 3 {moving} >/dev/null 2>&1 &")
    is_killed = "test", "-e", "/root/killed"
    wait_until(lambda: cluster.try_run(1, *is_killed).status == 0, "the kill", timeout=120)
    wait_until(lambda: answers(cluster, 3), "node 3 has a new daemon")
    assert cluster.run(3, "ps", "-o", "comm=", moving, staying) == "sleep\nsleep\n"


def test_a_killed_notifier_is_replaced(cluster):
    pid = cluster.run(2, "sh", "-c", render_sleep(1001)).strip()

    def wait_state(signal, state):
        cluster.run(2, "kill", signal, pid)
        wait_until(lambda: cluster.run(1, "ps", "-o", "s=", pid) == f"{state}\n", state)

    wait_state("-STOP", "T")
    wait_state("-CONT", "S")
    assert run_in_ramdisk(cluster, 1, KILL_NOTIFIERS).out
    wait_state("-STOP", "T")
