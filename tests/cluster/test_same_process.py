# SPDX-License-Identifier: GPL-2.0-or-later
"""A normal user's process looks the same after a move, to itself and to other processes."""

import json
import re
import shlex

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import CPUS, DRIVER
from support.jobs import Desk
from support.marks import slowly
from support.programs import render_sleep

PROGRAM = shlex.quote((TOP / "tests/programs/introspect.py").read_text())

# Each pattern matches whole keys of introspect.py. docs/reference/limits/migration.md has the list.
MAY_DIFFER = {
    "counters and memory change on one Linux too": r"""
        /stat\ (10|11|12|13|14|15|16|17|23|24|35|39) | /(statm|sched|smaps_rollup|oom_score)
        | /status\ (Vm\w+|Rss\w+|FDSize|SigQ|\w+_ctxt_switches) | /syscall | /wchan | /stack
        | /stat\ 3 | /status\ State""",
    "the node, and the numbers of its mounts and namespaces": r"""
        /where | /timens_offsets | /ns/(mnt|time|time_for_children) | /fdinfo/\S+\ mnt_id
        | fstat\ (null|epoll|eventfd|inotify|timerfd)\ [cm]time_ns""",
    "an object without a name is a new inode": r"""
        (/fd/|/fdinfo/|fstat\ )(\S*pipe|\S*pair|client|accepted|listener|udp|memfd|stdout)
        (\ ino|\ ctime_ns)? | fstat\ (memfd|stdout)\ mtime_ns""",
    "a deleted file is opened without its name": "/fd/deleted",
    "a pipe that stays behind has two more lines": r"/fdinfo/stdout\ (as-pipe|cuse-handle)",
    "CRIU has used root's rights, and has written to the mappings": r"/stat\ 9 | /smaps\ [13]",
    "the last timed wait that was interrupted is CRIU's": r"/wait_left_ns\ call",
}
if CPUS != "1":
    MAY_DIFFER["each kernel numbers its one anonymous inode on whichever CPU it boots"] = r"""
        (/fdinfo/|fstat\ )(epoll|eventfd|inotify|timerfd)\ ino"""
IS_JUSTIFIED = re.compile("|".join(MAY_DIFFER.values()), re.VERBOSE).fullmatch


class Subject(Desk):
    """The program, started by a script that has `{}` in its place."""

    def __init__(self, cluster, script, argument=""):
        super().__init__(cluster, 1)
        self.leader = self.detach(1, script.format(f"python3 -c {PROGRAM} {argument}"))
        self.count = 0
        self.first = self.read()
        self.pid = self.first["pid"]

    def read(self):
        look = f"cat {self.count} || ! cat out >&2"
        result = wait_until(lambda: (it := self.try_run(1, look)).out and it, "a snapshot")
        self.count += 1
        return json.loads(result.out)

    def list_changes(self):
        self.run(1, f"kill -USR1 {self.pid}")
        now = self.read()
        pairs = {key: (self.first.get(key), now.get(key)) for key in {*self.first, *now}}
        return {
            key: pair
            for key, pair in pairs.items()
            if pair[0] != pair[1] and not IS_JUSTIFIED(re.sub(r"^/task/\d+", "", key))
        }

    def look_from(self, node):
        """Return the parent, the group, the session and each thread's start, by a node's /proc."""
        files = f"/proc/{self.pid}/stat /proc/{self.pid}/task/*/stat"
        return self.run(node, f"cut -d' ' -f4-6,22 {files} && grep PPid /proc/{self.pid}/status")


WAYS = {
    "alone": ("{} | cat", "migrate {node} {pid}"),
    "tree": ("{} | cat", "migrate --tree {node} {leader}"),
    "daemon": ("{} >/dev/null &", "migrate {node} {pid}"),
    "orphan": ("({} >/dev/null &); sleep 300", "migrate {node} {pid}"),
    "leader": ("setsid {} >/dev/null &", "migrate --tree {node} {pid}"),
}


@pytest.mark.short
@pytest.mark.parametrize("way", ["alone", "tree", *slowly("daemon", "orphan", "leader")])
def test_only_the_justified_values_change(trio, way):
    script, move = WAYS[way]
    subject = Subject(trio, script)
    assert not subject.list_changes()
    before = subject.look_from(1)
    for node in 2, 3, 1:
        subject.run(1, move.format(node=node, pid=subject.pid, leader=subject.leader))
        assert not subject.list_changes()
        assert [subject.look_from(reader) for reader in (1, 2, 3)] == [before] * 3
    subject.run(1, f"kill {subject.pid}")


OPTIONS = """\
import os, socket, subprocess
IP, IPV6, TCP, UDP = 0, 41, 6, 17
for_datagrams = [(1, 35, 1), (IP, 8, 1), (IP, 10, 2), (IP, 11, 1), (IP, 13, 1), (UDP, 103, 900)]
for_ipv6 = [(IPV6, 16, 7), (IPV6, 49, 1), (IPV6, 51, 1), (IPV6, 66, 1), (IPV6, 67, 32)]
wanted = {
    socket.socket(socket.AF_INET, socket.SOCK_DGRAM): [*for_datagrams, (IP, 1, 32), (IP, 2, 9)],
    socket.socket(socket.AF_INET6, socket.SOCK_DGRAM): for_datagrams + for_ipv6,
    socket.create_server(("", 0)): [(TCP, 1, 1), (TCP, 9, 3), (TCP, 18, 5000), (TCP, 25, 4096)],
}
def read():
    pairs = ((one, option[:2]) for one in wanted for option in wanted[one])
    return {(one.fileno(), *name): one.getsockopt(*name) for one, name in pairs}
for one, options in wanted.items():
    for option in options:
        one.setsockopt(*option)
before = read()
for node in "21":
    subprocess.run(["migrate", node, str(os.getpid())], check=True)
    print(sorted(read().items() - before.items()))
"""


def test_a_move_keeps_the_options_of_sockets(trio):
    assert trio.run(1, "python3", "-c", OPTIONS) == "[]\n[]\n"


@pytest.mark.parametrize("kind", ["udp", "udp6", "tcp", "listener", "connection", "unix"])
def test_each_socket_option_is_kept_or_refuses_the_move(trio, kind):
    program = (TOP / "tests/programs/socket_options.py").read_text()
    result = json.loads(trio.run(1, "python3", "-c", program, kind))
    assert result["lost"] == [], result
    assert result["kept"] > 10


JOINS = """\
import os, socket, subprocess, sys
family, level, option = {"239.1.2.3": (2, 0, 35), "ff15::123": (10, 41, 20)}[sys.argv[1]]
member = socket.socket(family, socket.SOCK_DGRAM)
member.bind(("", 0))
interface = socket.if_nametoindex("vec0").to_bytes(4, "little")
request = socket.inet_pton(family, sys.argv[1]) + bytes(4 if family == 2 else 0) + interface
for change in option, option + 1:  # join, then leave
    member.setsockopt(level, change, request)
    done = subprocess.run(["migrate", "2", str(os.getpid())], stderr=subprocess.PIPE, text=True)
    print(done.returncode == 0, f"has joined the multicast group {sys.argv[1]}" in done.stderr)
"""


@pytest.mark.parametrize("group", ["239.1.2.3", "ff15::123"])
def test_a_member_of_a_multicast_group_does_not_move(trio, group):
    assert trio.run(1, "python3", "-c", JOINS, group) == "False True\nTrue False\n"


LEADS = """\
import os, subprocess
def show(*words):
    return subprocess.check_output(words, text=True)
os.setsid()
orphan = show("sh", "-c", "sleep 300 >/dev/null 2>&1 & echo $!").strip()
for pid in orphan, os.getpid():
    show("migrate", "2", str(pid))
print(show("ps", "-o", "ppid=,pgid=,sid=", orphan).split() == ["1", *[str(os.getpid())] * 2])
try:
    os.waitpid(-1, os.WNOHANG)
except ChildProcessError:
    print("no child")
os.kill(int(orphan), 9)
"""


def test_a_leader_that_follows_an_orphan_of_its_session_does_not_adopt_it(trio):
    assert trio.run(1, "sh", "-c", 'python3 -c "$0"; exit', LEADS) == "True\nno child\n"


ORPHANED = """\
import os, time
parent = os.getpid()
if os.fork():
    os._exit(0)
while os.getppid() == parent:
    time.sleep(0.05)
show = "import os; print(os.getppid(), os.getpgrp(), os.getsid(0))"
print(os.getppid(), os.getpgrp(), os.getsid(0), flush=True)
os.execvp("onnode", ["onnode", "2", "python3", "-c", show])
"""


def test_an_orphan_keeps_its_session_through_onnode(trio):
    here, there = trio.run(1, "sh", "-c", 'python3 -c "$0" | cat', ORPHANED).splitlines()
    assert here == there


def test_a_restarted_tree_has_its_owners_and_its_start_times(trio):
    subject = Subject(trio, "{} | cat", "savable")
    subject.run(1, f"checkpoint --tree -k {subject.leader} saved")
    subject.detach(2, "restart saved")
    trio.node(1).wait_until("sh", "-c", f"[ $(where_pid {subject.pid}) = 2 ]")
    # A restarted tree joins the group and the session of `restart`.
    joined = re.compile(
        r"(/task/\d+)?/(stat [56]|status NS(pgid|sid))|session|child.*(getsid|stat)"
    )
    assert not {key for key in subject.list_changes() if not joined.fullmatch(key)}
    subject.run(1, f"kill {subject.pid}")


KNOWS = """\
import psutil, subprocess, sys
known = psutil.Process(int(sys.argv[1]))
subprocess.run(["migrate", "2", sys.argv[1]], check=True)
known.terminate()
"""


@pytest.mark.parametrize("node", [1, 2, 3])
def test_psutil_knows_a_moved_process(trio, node):
    pid = trio.run(1, "sh", "-c", render_sleep()).strip()
    trio.python(node, KNOWS, pid)
    trio.node(1).wait_until("sh", "-c", f"! kill -0 {pid}")


STARTS = """\
import subprocess, sys
show = "import sys; sys.stdin.read(); print(open('/proc/self/stat').read().split()[21])"
script = 'cut -d" " -f22 /proc/$$/stat; sleep 0.1; exec onnode 2 python3 -c "$0"'
subprocess.run(["sh", "-c", script, show], input=b"")
"""


@pytest.mark.short
def test_a_command_on_another_node_keeps_its_start_time(trio):
    before, after = trio.python(1, STARTS).split()
    assert before == after


ALTERNATES = """\
import subprocess, sys, time
echo = "import sys, time\\nfor line in sys.stdin: print(time.clock_gettime_ns(int(line)))"
error = int(sys.argv[1])
for node in sys.argv[2:]:
    words = "onnode", node, "python3", "-uc", echo
    with subprocess.Popen(words, stdin=-1, stdout=-1, bufsize=0) as other:
        for clock in [time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME] * 20:
            before = time.clock_gettime_ns(clock)
            other.stdin.write(b"%d\\n" % clock)
            theirs = int(other.stdout.readline())
            after = time.clock_gettime_ns(clock)
            assert before - error <= theirs <= after + error, (node, theirs - before)
"""
ERROR_NS = str(0 if DRIVER.features.has_exact_date else 50_000_000)
"""Emulated nodes cannot read the host's clock, so they synchronise theirs over the network."""


def check_uptime_is_shared(cluster):
    cluster.python(1, ALTERNATES, ERROR_NS, "2", "3")
    moved = f"import os; os.system(f'migrate 3 {{os.getpid()}}')\n{ALTERNATES}"
    cluster.python(1, moved, ERROR_NS, "2")
    look = "sh", "-c", "grep btime /proc/stat; SSI_PROC=local grep btime /proc/stat"
    booted = [int(word) for node in (1, 2, 3) for word in cluster.run(node, *look).split()[1::2]]
    assert max(booted) - min(booted) <= 1


@pytest.mark.short
def test_monotonic_readings_of_different_nodes_are_in_order(trio):
    check_uptime_is_shared(trio)


def test_a_rebooted_node_gets_the_clusters_uptime(trio):
    trio.crash(3)
    trio.reset(1, 2, 3)
    check_uptime_is_shared(trio)


def test_each_boot_takes_the_exact_date_of_the_host(trio):
    # The first milliseconds of a boot decide, so one boot proves little.
    for _ in range(12):
        trio.crash(3)
        trio.reset(1, 2, 3)
        trio.python(1, ALTERNATES.replace("CLOCK_BOOTTIME", "CLOCK_REALTIME"), "3")
