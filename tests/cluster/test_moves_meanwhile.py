# SPDX-License-Identifier: GPL-2.0-or-later
"""A move loses nothing, whatever the process and other processes do meanwhile."""

from __future__ import annotations

import re

import pytest

from ssi.common.addresses import node_address
from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import FIND_DAEMON, answers, run_in_ramdisk, stop_daemon
from support.marks import slowly
from support.programs import install

PROGRAM = (TOP / "tests/programs/meanwhile.py").read_text()

PAUSE = """\
cd /run/ssi/public; rm -f fault.reached /sysroot/root/changed; echo departure-{} wait >fault
(for _ in $(seq 1200); do [ -e /sysroot/root/changed ] && break; sleep 0.05; done
echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""

EMPTY = r"descriptor \d+ is a Unix socket with an unread empty message \(try again later\)\n"

SHORT = {"pipe last", "position", "messages SOCK_DGRAM 0 5"}
CASES = [
    ("pipe last", "dumped", "moved\nnode2 b'last'"),
    ("pair last", "dumped", "moved\nnode2 b'last'"),
    ("pair", "dumped", "moved\nnode2 b''"),
    ("end_in_transit", "", "moved\nnode2 b'late'"),
    ("many_pipes", "", r"the process has too many descriptors that .*\nnode1 b'last'"),
    ("position", "dumped", "moved\nnode2 b'second'"),
    ("grown_file", "dumped", "moved\nnode2 b'old and more'"),
    ("replaced_file", "dumped", r".*its file /root/\S+ was renamed or removed .*\nnode1 b'old'"),
    ("passing_descriptor", "begun", "moved\nnode2 goes on"),
    ("late_fork", "begun", r"descriptor \d+ is a TCP socket that process \d+ also .*\nnode1 True"),
    ("refused_wait", "begun", r"descriptor \d+ is .*\nnode1 blocks 0"),
    ("late_terminal", "", "moved\nnode2 5 b'hello'"),
    (
        "event",
        "dumped",
        r"descriptor \d+ has unread inotify events \(try again later\)\nnode1 created",
    ),
    ("event", "sent", "moved\nnode2 overflow"),
    ("messages SOCK_DGRAM 1 70000 300", "", "moved\nmoved\nnode2 1 70000 300"),
    ("messages SOCK_DGRAM 0 5", "", EMPTY * 2 + "node1 0 5"),
    ("messages SOCK_SEQPACKET 3 0 5", "", EMPTY * 2 + "node1 3 0 5"),
    (
        "named_socket",
        "",
        r"descriptor \d+ is .*, which has unread datagrams \(try again later\)\n" "node1 b'second'",
    ),
    ("many_objects", "", "moved\nnode2 5000 500"),
    ("deleted_file", "", "moved\nnode2 b'end'"),
    ("stopped_in_freeze", "begun", r".*stopped threads.*\nunread"),
    ("invalid_configuration", "dumped", "moved\nnode1 goes on"),
    ("connection ::1", "", "moved\nnode2 has answered"),
    (f"connection {node_address(1, ipv6=True)}", "", "moved\nnode2 has answered"),
]


@pytest.mark.parametrize(
    ("case", "point", "outcome"),
    [pytest.param(*one, marks=pytest.mark.short) if one[0] in SHORT else one for one in CASES],
    ids=[" ".join(case[:2]).strip() for case in CASES],
)
def test_a_move(trio, case, point, outcome):
    if point:
        assert run_in_ramdisk(trio, 1, PAUSE.format(point)).status == 0
    said = trio.python(1, PROGRAM, *case.split())
    assert re.fullmatch(outcome, said.strip()), repr(said)


@pytest.mark.parametrize("caller", ["criu", *slowly("plugin")])
def test_a_threaded_process_is_killed_during_its_dump(trio, caller):
    assert trio.python(1, PROGRAM, "killed_in_dump", caller) == "has ended\n"


@pytest.mark.slow
def test_many_threads_are_killed_while_criu_releases_them(trio):
    assert trio.python(1, PROGRAM, "killed_at_arrival") == "moved\nhas ended\n"


COUNTS_SIGNALS = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGRTMIN, signal.SIGRTMAX - 1])
print(os.getpid(), flush=True)
signal.sigwait([signal.SIGRTMAX - 1])
print(sum(1 for _ in iter(lambda: signal.sigtimedwait([signal.SIGRTMIN], 0), None)))
"""

SIGNALS_DURING_MOVES = """
import os, signal, subprocess, sys, time
pid, sent = int(sys.argv[1]), 0
receiver = -os.getpgid(pid) if sys.argv[2] == "group" else pid
for node in sys.argv[3]:
    with subprocess.Popen(["migrate", node, str(pid)]) as move:
        while move.poll() is None:
            os.kill(receiver, signal.SIGRTMIN)
            sent += 1
            time.sleep(0.1)
    assert move.returncode == 0
os.kill(pid, signal.SIGRTMAX - 1)
print(sent)
"""


@pytest.mark.parametrize(("sender", "receiver"), [(1, "process"), (2, "process"), (3, "group")])
def test_a_moving_body_gets_each_signal(trio, sender, receiver):
    with trio.start(1, "setsid", "-w", "onnode", "2", "python3", "-c", COUNTS_SIGNALS) as counter:
        pid = counter.stdout.readline().decode().strip()
        try:
            sent = trio.python(sender, SIGNALS_DURING_MOVES, pid, receiver, "321")
        except BaseException:
            trio.try_run(1, "kill", "-9", pid)
            raise
        assert counter.stdout.read().decode() == sent


@pytest.mark.parametrize(
    "script", ["migrate 2 $0; migrate 3 $0; migrate 1 $0", "checkpoint $0 saved; rm saved"]
)
def test_threads_that_compute_keep_their_registers(trio, tmp_path, script):
    start = f"setsid {install(trio, 'registers', tmp_path)} </dev/null >registers 2>&1 &"
    trio.run(1, "sh", "-c", f": >registers; {start}")
    wait_until(lambda: trio.run(1, "cat", "registers"), "the threads compute")
    pid = trio.run(1, "cat", "registers").strip()
    try:
        trio.run(2, "sh", "-ec", script, pid)
    finally:
        trio.run(1, "sh", "-c", "kill $0 && tail --pid=$0 -s 0.1 -f /dev/null", pid)
    assert trio.run(1, "cat", "registers") == f"{pid}\ndone\n"


OVER_THE_LIMIT = """
import os, resource, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGRTMIN])
for _ in range(20):
    os.kill(os.getpid(), signal.SIGRTMIN)
resource.setrlimit(resource.RLIMIT_SIGPENDING, (5, 10))
print(os.getpid(), flush=True)
input()
count = sum(1 for _ in iter(lambda: signal.sigtimedwait([signal.SIGRTMIN], 0), None))
print(os.uname().nodename, count, resource.getrlimit(resource.RLIMIT_SIGPENDING))
"""


def test_a_process_comes_home_with_more_signals_than_its_limit_allows(trio):
    with trio.start(1, "onnode", "2", "python3", "-c", OVER_THE_LIMIT) as counter:
        pid = counter.stdout.readline().decode().strip()
        moves = [trio.try_run(1, "migrate", node, pid).err for node in "131"]
        said, _ = counter.communicate(b"\n")
    assert (moves, said) == ([""] * 3, b"node1 20 (5, 10)\n")


def test_a_ghost_keeps_all_signals_that_ssid_has_not_passed_on(trio):
    def read():
        return trio.run(1, "cat", "/var/tmp/count").split()

    start = 'exec >/var/tmp/count 2>&1; setsid -f onnode 3 python3 -c "$0" </dev/null'
    trio.run(2, "sh", "-c", start, COUNTS_SIGNALS)
    wait_until(read, "the counter runs")
    (pid,) = read()
    burst = f"for i in $(seq 200); do kill -34 {pid}; done"
    run_in_ramdisk(trio, 2, f"{FIND_DAEMON}kill -STOP $daemon; {burst}; kill -9 $daemon")
    wait_until(lambda: answers(trio, 2), "ssid is back")
    trio.run(2, "kill", "-63", pid)
    wait_until(lambda: read() != [pid], "the counter has ended")
    assert trio.run(1, "sh", "-c", "cat /var/tmp/count; rm /var/tmp/count") == f"{pid}\n200\n"


def test_a_member_that_moves_to_another_members_node_gets_each_signal_once(trio):
    """The group's home asks node 2 before node 3."""
    script = """
        trap '' RTMIN
        onnode 2 sleep 600 </dev/null >/dev/null 2>&1 &
        onnode 3 python3 -c "$0"
        kill $!
    """
    with trio.start(1, "setsid", "-w", "bash", "-c", script, COUNTS_SIGNALS) as counter:
        pid = counter.stdout.readline().decode().strip()
        try:
            sent = trio.python(1, SIGNALS_DURING_MOVES, pid, "group", "23232")
        except BaseException:
            trio.try_run(1, "kill", "-9", pid)
            raise
        assert counter.stdout.read().decode() == sent


STOPS_MEANWHILE = """
import os, signal, subprocess, time
with subprocess.Popen(["sleep", "1000"], process_group=0) as child:
    move = subprocess.Popen(["migrate", "2", str(child.pid)], stderr=subprocess.STDOUT)
    time.sleep(2)
    child.send_signal(signal.SIGTTIN)
    print(move.wait(), os.WSTOPSIG(os.waitpid(child.pid, os.WUNTRACED)[1]) == signal.SIGTTIN)
    child.kill()
"""


def test_a_process_that_stops_for_its_terminal_after_the_inspection_moves(trio):
    stopped = stop_daemon(trio, 2, 9)
    wait_until(lambda: not answers(trio, 2), "the daemon of node 2 is away")
    said = trio.python(1, STOPS_MEANWHILE)
    stopped.wait()
    assert said == "0 True\n"


HOLDS_EXEC = """
import fcntl, os, shutil, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open(shutil.copy("/bin/echo", "/mnt"), os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
signal.sigwait([signal.SIGIO])
print(flush=True)
sys.stdin.read()
"""


def test_a_parent_does_not_come_to_a_child_that_is_before_its_exec(trio):
    trio.run(2, "mount", "-t", "tmpfs", "none", "/mnt")
    holder = trio.start(2, "python3", "-c", HOLDS_EXEC)
    holder.stdout.readline()
    parent = trio.start(1, "sh", "-c", "echo $$; onnode 2 /mnt/echo child; echo parent")
    pid = parent.stdout.readline().decode().strip()
    holder.stdout.readline()
    refused = trio.try_run(1, "migrate", "2", pid, timeout_s=40)
    holder.communicate()
    assert "its child is just starting on node2" in refused.err
    assert parent.communicate()[0] == b"child\nparent\n"
    trio.run(2, "umount", "-l", "/mnt")
