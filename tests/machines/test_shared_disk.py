# SPDX-License-Identifier: GPL-2.0-or-later
"""Two machines on a shared disk. The first test installs the machines for the other tests."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess

import pexpect
import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.debian import make_disk
from support.journal import check_records, start_writers, wait_for_records
from support.machines import BOOT_S, PATIENT, Nodes, boot, invited, rack, survive


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    with rack(tmp_path_factory.mktemp("rack"), *make_disk()) as three:
        yield three
        for machine in three[:2]:
            assert "Traceback" not in machine.console.read_text(errors="replace")


def read_howto():
    """Return the commands of "Installing two machines", each with its printed lines."""
    page = (TOP / "docs/guide/machines.md").read_text()
    steps = re.findall(r"    (?:alpha|beta)# (.*)\n((?:    (?!\w+[#$] ).*\n)*)", page)
    return [(command, printed.split()) for command, printed in steps]


def test_the_howto_works_as_printed(machines):
    alpha, beta, _ = machines
    # The disk has the packages already, and `install` presses reset in the place of `reboot`.
    steps = [step for step in read_howto() if not step[0].startswith(("apt ", "reboot"))]
    create, invite, join, *demos, _ = steps

    def install(machine, command, printed):
        machine.wait_login("debian")
        assert machine.install(re.sub(r"ipmi:\S+", machine.bmc_url, command)).split() == printed

    alpha.switch_on()
    beta.switch_on()
    install(alpha, f"{create[0]} {PATIENT}", create[1])
    alpha.run("echo 8021q >/etc/modules-load.d/test.conf")  # for the next test
    assert invite[0] == "ssi-addnode"
    with invited(alpha) as code:
        beta.wait_login("debian")
        guessed = beta.try_run(f"ssi-addnode --interconnect eth1 --join {code[:-16]}{'0' * 16}")
        assert "did not accept the invitation" in guessed.err
        install(beta, re.sub(r"(?<=--join )\S+", code, join[0]), join[1])
    said = alpha.run("\n".join(["set -e", *(command for command, _ in demos)]))
    assert said.split() == [word for _, printed in demos for word in printed]


def test_a_boot_loads_the_listed_modules(machines):
    alpha, beta, _ = machines
    assert alpha.try_run("test -e /sys/module/8021q/initstate").status == 1
    beta.run("test -e /sys/module/8021q/initstate")


MOVES = """
import os, socket, subprocess, sys
line = socket.create_connection((sys.argv[1], 22), 60)
line.recv(100)
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
line.send(b"SSH-2.0-test\\r\\n")
print(os.uname().nodename, bool(line.recv(100)))
"""


def test_a_connection_moves_through_the_tunnel(machines):
    assert machines[0].run(shlex.join(["python3", "-c", MOVES, "node1"])) == "node2 True\n"


def test_the_first_machine_crashes_and_no_record_is_lost(machines):
    alpha, beta, _ = machines
    survive(machines, beta, alpha.pull_plug)
    beta.wait_said("the BMC confirms that node1 has stopped: its power is off")
    assert b"giving up on" not in beta.console.read_bytes(), "the ring has waited for a dead node"


@pytest.mark.slow
@pytest.mark.parametrize("number", [1, 2])
def test_a_machine_that_stands_still_stays_a_member(machines, number):
    alpha, beta, _ = machines
    boot(alpha, beta)
    alpha.run("rm -f /root/journal")
    writers = start_writers(Nodes(machines), (1, 2))
    try:
        wait_for_records(writers, each=10)
        machines[number - 1].stand_still(22)  # corosync's usual timeouts end after 17.6 s
        counts = {node: len(writer.records) for node, writer in writers.items()}
        wait_for_records(writers, more_than=counts, by=10)
        alpha.run("clreg set stood 1")  # unlike the writers, this needs a ring
        assert alpha.run("cluster") == beta.run("cluster") == "1-2\n"
        alpha.run("pkill -f '^python3 -c'")
        assert not check_records(Nodes(machines), writers, reader=1)
    finally:
        for writer in writers.values():
            writer.end()
            writer.process.stdout.close()


@pytest.mark.slow
def test_a_machine_that_stands_still_for_good_is_fenced(machines):
    alpha, beta, _ = machines
    boot(alpha, beta)
    assert survive(machines, alpha, beta.freeze) > 30
    assert not beta.is_on
    alpha.wait_said("giving up on node2: it has been missing for")


@pytest.mark.slow
def test_a_split_leaves_the_lower_node_and_the_other_cannot_found(machines):
    alpha, beta, _ = machines
    boot(alpha, beta)
    survive(machines, alpha, lambda: alpha.hub.cut.add(2))
    assert not beta.is_on
    alpha.wait_said("so it hangs or is cut off")
    said = alpha.console.read_bytes().partition(b"so it hangs or is cut off")[2]
    assert b"the BMC confirms that node2 has stopped" in said
    beta.switch_on()
    beta.wait_said("waiting for node 1, which uses the disk")
    alpha.hub.cut.clear()
    beta.wait_login()


@pytest.mark.slow
def test_the_interconnect_is_encrypted_and_closed_to_users(machines):
    alpha, hub = machines[0], machines[0].hub
    user = "setpriv --reuid=1000 --regid=1000 --clear-groups"
    hub.heard = heard = []
    assert alpha.run(f"cd /; {user} onnode 2 echo plain-words") == "plain-words\n"
    hub.heard = None
    assert heard
    assert not [frame for frame in heard if b"plain-words" in frame]
    assert alpha.run(f"{user} bash -c 'head -c4 </dev/tcp/node2/22'") == "SSH-"
    for place in "192.168.51.2/751", "node2/905":
        assert "not permitted" in alpha.try_run(f"{user} bash -c 'echo >/dev/udp/{place}'").err
    assert alpha.try_run(f"{user} cat /etc/ssi/charter.json").status == 1


@pytest.mark.slow
def test_an_administrator_works_by_ssh(machines, tmp_path):
    (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {machines[0].config} "$@"\n')
    (tmp_path / "ssh").chmod(0o755)
    ssi = ["env", f"PATH={tmp_path}:{os.environ['PATH']}", f"{TOP}/bin/ssi", "-H", "alpha"]

    def run(*words):
        return subprocess.run(
            [*ssi, *words], input="in", capture_output=True, text=True, check=False
        )

    assert [one["state"] for one in json.loads(run("ls", "--json").stdout)[0]["nodes"]] == [
        "UP"
    ] * 2
    done = run("exec", "2", "--", "sh", "-c", "cat; uname -n; exit 3")
    assert (done.returncode, done.stdout) == (3, "innode2\n")
    assert run("exec", "2", "stat", "-fc%T", "/dev").stdout == "tmpfs\n"
    assert run("exec", "9", "true").returncode == 69
    assert "node2" in run("exec", "all", "uname", "-n").stdout
    assert "warden: phase ready" in run("logs", "2").stdout
    with pexpect.spawn(shlex.join([*ssi, "console", "2"]), timeout=120) as console:
        console.expect("root@node2")
        console.sendline("exit")
        console.expect(pexpect.EOF)


@pytest.mark.slow
def test_an_invitation_ends(machines):
    assert "the invitation expired" in machines[0].try_run("ssi-addnode --minutes 0.02").err


@pytest.mark.slow
def test_a_machine_boots_over_the_network(machines):
    alpha, _, gamma = machines
    cards = "--pxe 52:54:00:00:01:03 --outside 52:54:00:00:00:03"
    # Between emulated machines on a busy host, TFTP alone takes over 7 minutes.
    with alpha.start(f"ssi-addnode {cards} --minutes 30") as inviter:
        assert "Boot the new machine" in inviter.stdout.readline()
        gamma.switch_on("-boot", "n")
        assert inviter.communicate()[0] == "node3 is up\n"
    gamma.wait_login()
    assert gamma.run("onnode 2 cluster") == "1-3\n"
    alpha.run("ssi-rmnode 3")
    gamma.wait_off()
    assert "node3 does not answer" not in alpha.run("ssi logs")


@pytest.mark.slow
def test_sbd_fences_when_the_bmc_is_silent(machines):
    alpha, beta, _ = machines
    beta.bmc.send_signal(signal.SIGSTOP)
    survive(machines, alpha, lambda: alpha.hub.cut.add(2))
    beta.bmc.send_signal(signal.SIGCONT)
    alpha.hub.cut.clear()
    assert not beta.is_on
    alpha.wait_said("sbd confirms that node2 has stopped")


@pytest.mark.slow
def test_one_machine_starts_after_a_power_failure_of_all(machines):
    alpha, beta, _ = machines
    alpha.pull_plug()
    boot(beta)
    beta.wait_said("node1 has not released its lease")


@pytest.mark.slow
def test_a_renewed_cluster_reboots_in_order(machines):
    alpha, beta, _ = machines
    assert "node 1 is not up" in beta.try_run("ssi renew").err
    boot(alpha)
    alpha.run("rm /usr/bin/where_pid; ssi renew")
    alpha.try_run("reboot")
    wait_until(
        lambda: all(one.console.read_bytes().count(b" login:") == 2 for one in (alpha, beta)),
        "both machines are up again",
        timeout=BOOT_S,
    )
    beta.wait_login()
    assert beta.run("where_pid $$") == "2\n"
    assert b"is being fenced" not in alpha.console.read_bytes()


@pytest.mark.slow
def test_a_removed_machine_has_its_own_system_again(machines):
    alpha, beta, _ = machines
    boot(alpha, beta)
    command, printed = read_howto()[-1]
    assert alpha.run(command).split() == printed
    beta.wait_off()
    beta.switch_on()
    alpha.try_run("ssi stop")
    alpha.wait_off()
    assert "phase left" in alpha.console.read_text(errors="replace")
    beta.wait_login("debian")
    assert beta.try_run("ls /boot/grub/ssi").status == 2
