# SPDX-License-Identifier: GPL-2.0-or-later
"""A process that moves keeps its children, wherever these are."""

from __future__ import annotations

import functools
import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import (
    FIND_DAEMON,
    Cluster,
    answers,
    kill_daemon,
    run_in_ramdisk,
    set_fault,
)
from support.relatives import PROGRAM, Parent, check_empty, move
from support.terminal import PASSWORD, Terminal, attached

OWN_CLUSTER = ("-m", "256")

CONTINUED = 0xFFFF
PROMPT = r"root@node1:[^ ]*# "


@pytest.fixture(scope="module")
def trio(shared: Cluster) -> Cluster:
    """Three nodes."""
    return shared


@pytest.fixture(scope="module")
def shell(trio: Cluster) -> Iterator[Terminal]:
    """A root shell at the console of node 1."""
    trio.run(1, "chpasswd", given=f"root:{PASSWORD}\n".encode())
    with attached(trio, 1) as terminal:
        terminal.log_in()
        yield terminal


@pytest.fixture
def parent(trio: Cluster) -> Iterator[Parent]:
    """A parent on node 1; in the end nothing is left of it or its children."""
    parent = Parent(trio)
    yield parent
    trio.try_run(3, "pkill", "-KILL", "-f", "Has children, and tells")
    parent.end()
    check_empty(trio)


def is_orphan(cluster: Cluster, node: int, pid: str) -> bool:
    """Return whether init is the parent of a process."""
    return cluster.run(node, "ps", "-o", "ppid=", "-p", pid).split() == ["1"]


def test_it_hears_of_children_that_stayed(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    assert parent.ask("poll") == ["0", "0"]
    assert parent.where == "node2"
    for number, status in (
        (signal.SIGSTOP, signal.SIGSTOP << 8 | 0x7F),
        (signal.SIGCONT, CONTINUED),
        (signal.SIGTERM, signal.SIGTERM),
    ):
        trio.run(3, "kill", f"-{number}", child)
        assert parent.wait(child) == status
    assert parent.ask("poll") == ["none"]
    wait_until(lambda: trio.try_run(1, "ps", "-p", child).status, "the child is gone for all")


def test_one_that_moved_while_stopped_hears_of_its_child(trio: Cluster, parent: Parent) -> None:
    """The remnant of a stopped process is stopped too, and so is the ghost above a placeholder."""
    move(trio, parent.pid, 2)
    child = parent.fork()
    trio.run(1, "kill", "-STOP", parent.pid)
    move(trio, parent.pid, 1, 3, 1)
    trio.run(1, "kill", "-CONT", parent.pid)
    trio.run(1, "kill", child)
    assert parent.wait(child) == signal.SIGTERM


def test_it_has_children_wherever_it_was(trio: Cluster, parent: Parent) -> None:
    children = [parent.fork()]
    for node in (2, 3, 2, 1, 3, 1, 2):
        move(trio, parent.pid, node)
        children.append(parent.fork())
        assert int(children[-1]) >> 15 == node
    for child in children[::2]:
        trio.run(3, "kill", "-KILL", child)
        assert parent.wait(child) == signal.SIGKILL
    move(trio, parent.pid, 3, 1)
    for child in children[1::2]:
        assert trio.run(2, "ps", "-o", "ppid=", "-p", child).split() == [parent.pid]
        parent.ask("kill", child, signal.SIGTERM)
        assert parent.wait(child) == signal.SIGTERM
    assert parent.ask("poll") == ["none"]


def test_the_end_of_a_placeholder_is_not_the_end_of_its_child(trio: Cluster, parent: Parent):
    """A remnant reports all its dead children at each SIGCHLD, until ssid has them reaped."""
    children = [parent.fork() for _ in range(20)]
    for node in (2, 3, 2):
        move(trio, parent.pid, node)
        children.append(parent.fork())
    move(trio, parent.pid, 3)
    for child in children:
        parent.ask("kill", child, signal.SIGTERM)
        assert parent.wait(child) == signal.SIGTERM


def test_it_hears_of_changes_while_a_daemon_is_away(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, child, 2)
    for name, status in ("STOP", signal.SIGSTOP << 8 | 0x7F), ("CONT", CONTINUED):
        script = f"kill -STOP $daemon; kill -{name} {child}; sleep 0.5; kill -9 $daemon"
        run_in_ramdisk(trio, 2, FIND_DAEMON + script)
        assert parent.wait(child) == status
        wait_until(lambda: answers(trio, 2), "the daemon is back")


def test_one_that_ends_meanwhile_is_heard_of_once(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    trio.run(3, "kill", child)
    move(trio, parent.pid, 3, 1)
    assert parent.wait(child) == signal.SIGTERM
    assert parent.ask("poll") == ["none"]


@pytest.mark.short
def test_children_move_as_well(trio: Cluster, parent: Parent) -> None:
    """A child moves to its parent's node, away from there, and ahead of the parent."""
    child, other = parent.fork(), parent.fork()
    move(trio, parent.pid, 2)
    move(trio, child, 2, 1, 3, 2)
    move(trio, other, 3)
    move(trio, parent.pid, 3)
    move(trio, other, 1)
    assert parent.ask("poll") == ["0", "0"]
    for pid in (child, other):
        assert trio.run(2, "ps", "-o", "ppid=", "-p", pid).split() == [parent.pid]
        trio.run(1, "kill", pid)
        assert parent.wait(pid) == signal.SIGTERM
    assert parent.ask("poll") == ["none"]


TREE = """\
import os, signal
os.setpgid(0, 0)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
for level in range(3):
    os.write(1, b"%d\\n" % os.getpid())
    if child := level < 2 and os.fork():
        break
signal.sigwait({signal.SIGUSR1})
status = os.waitpid(child, 0)[1] if child else 7 << 8
os.write(1, b"%d\\n" % status)
os._exit(7)
"""
"""A parent, a child and a grandchild; at SIGUSR1 each prints its child's status and exits."""


@pytest.mark.parametrize(
    ("start", "steps"),
    [
        ('python3 -c "$0"; :', "C3 G2 G. P2 C. P."),
        ('python3 -c "$0"; :', "P2 C2 G2 C3 P3 G. C. P."),
        ('python3 -c "$0" &', "G. P2 C2 C. P1 P."),
    ],
    ids=["to a stand-in", "from a placeholder", "orphans"],
)
def test_a_tree_moves_and_ends(trio: Cluster, start: str, steps: str) -> None:
    """A step moves a process to a node, or ends the process."""
    with trio.start(1, "sh", "-c", f"({start}) | cat", TREE) as shell:
        assert shell.stdout
        pids = {name: shell.stdout.readline().decode().strip() for name in "PCG"}
        try:
            for name, node in map(tuple, steps.split()):
                if node == ".":
                    trio.run(1, "kill", "-USR1", pids[name])
                    assert shell.stdout.readline() == b"%d\n" % (7 << 8)
                else:
                    move(trio, pids[name], int(node))
        finally:
            trio.try_run(1, "kill", "-KILL", *pids.values())
    check_empty(trio)


@pytest.mark.parametrize(
    ("source", "node", "fault"),
    [(1, 2, "arrival-called criu"), (3, 2, "arrival-ready criu"), (1, 1, "departure-ready criu")],
)
def test_one_that_fails_to_come_to_its_parent_ends(
    trio: Cluster, parent: Parent, source: int, node: int, fault: str
) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    move(trio, child, source)
    set_fault(trio, node, fault)
    trio.try_run(3, "migrate", "2", child)
    # The parent sees the child die, so the child must not live anywhere: check_empty.
    assert parent.wait(child) == signal.SIGKILL
    assert parent.ask("poll") == ["none"]


@pytest.mark.short
def test_children_of_one_that_is_killed_are_orphans(trio: Cluster, parent: Parent) -> None:
    children = [parent.fork()]
    for node in (2, 3):
        move(trio, parent.pid, node)
        children.append(parent.fork())
    trio.run(1, "kill", "-KILL", parent.pid)
    for child in children:
        wait_until(functools.partial(is_orphan, trio, 2, child), "init is its parent")


@pytest.mark.short
def test_a_child_in_the_place_of_its_ghost_outlives_its_parent(trio: Cluster, parent: Parent):
    """A ghost and a placeholder ask the kernel for a signal at their parent's end."""
    at_home, follower = parent.fork(), parent.fork()
    move(trio, at_home, 3, 1)
    move(trio, parent.pid, 2)
    move(trio, follower, 2)
    trio.run(1, "kill", "-KILL", parent.pid)
    for child in at_home, follower:
        wait_until(functools.partial(is_orphan, trio, 2, child), "init is its parent")
        trio.run(3, "sh", "-c", f"grep -q '^State:.S' /proc/{child}/status")


MOVES_IN_A_STORM = """\
import os, signal, subprocess, time
storm = [
    subprocess.Popen(["sh", "-c", f"while :; do onnode {node} true; true & (:) & wait; done"])
    for node in (1, 2)
]
ready, tell = os.pipe()
if pid := os.fork():
    os.read(ready, 1)
    for node in ("2", "1") * 20:
        subprocess.run(["migrate", node, str(pid)], check=True)
    for one in storm:
        one.kill()
    os.kill(pid, signal.SIGKILL)
elif os.fork():
    os.write(tell, b"x")
    while True:
        os.close(os.open("/etc/passwd", os.O_RDONLY))
else:
    while os.getppid() > 1:
        time.sleep(0.01)
"""


@pytest.mark.slow
def test_a_parent_moves_while_much_begins_and_ends(trio: Cluster) -> None:
    """The child's placeholder, and nothing else, is gone each time before the parent returns."""
    trio.python(1, MOVES_IN_A_STORM)
    check_empty(trio)


JOB = """\
timeout 100 sh -c 'sleep 1000 & echo $$ $!; wait; echo heard' &
wait
"""


def test_a_parent_that_leads_no_group_follows_its_child(trio: Cluster) -> None:
    with trio.start(1, "bash", "-c", JOB) as shell:
        assert shell.stdout
        parent, child = shell.stdout.readline().decode().split()
        move(trio, child, 2)
        move(trio, parent, 2)
        assert trio.run(3, "ps", "-o", "ppid=", "-p", child).split() == [parent]
        groups = trio.run(3, "ps", "-o", "pgid=", "-p", f"{parent},{child}").split()
        assert len(set(groups)) == 1
        trio.run(1, "kill", child)
        assert shell.stdout.readline() == b"heard\n"


NESTED = "sh -c 'sh -c \"sleep 1000 & wait\" & wait' & echo $$; wait"
LIST = ("ps", "-o", "pid=,ppid=,pgid=", "-s")


def test_children_that_move_before_their_parents_keep_them(trio: Cluster) -> None:
    with trio.start(1, "setsid", "--wait", "bash", "-c", NESTED) as shell:
        assert shell.stdout
        session = shell.stdout.readline().decode().strip()
        wait_until(lambda: len(trio.run(1, *LIST, session).splitlines()) == 4, "all are there")
        before = trio.run(1, *LIST, session).splitlines()
        pids = sorted((line.split()[0] for line in before if line.split()[0] != session), key=int)
        for pid in reversed(pids):
            trio.run(1, "migrate", "2", pid)
            assert trio.run(1, *LIST, session).splitlines() == before
        trio.run(1, "pkill", "-s", session)


@pytest.mark.parametrize("node", [1, 2])
def test_a_daemon_dies(trio: Cluster, shell: Terminal, node: int) -> None:
    trio.run(1, "sh", "-c", "cat >/root/parent.py", given=PROGRAM.encode())
    shell.type("python3 /root/parent.py\r")
    shell.expect(r"\d+ node1\r\n")
    pid = shell.found.split()[0]
    shell.type("fork\r")
    shell.expect(r"\d+ node1\r\n")
    child = shell.found.split()[0]
    move(trio, pid, 2)
    kill_daemon(trio, node)
    trio.run(3, "kill", child)
    shell.type(f"wait {child}\r")
    shell.expect(f"{signal.SIGTERM:d} 1 node2\r\n")
    move(trio, pid, 1)
    shell.type("poll\r")
    shell.expect("none node1\r\n")
    shell.type("\x04")
    shell.expect(PROMPT)


@pytest.mark.short
def test_a_shell_script(trio: Cluster) -> None:
    """bash waits for the children that it has started before and after a move."""
    script = (
        "echo $$; for i in 1 2 3; do (read -r line <&3; exit $i) & pids+=($!); done; "
        "read -r line; uname -n; /bin/true; "
        "for pid in ${pids[@]}; do wait $pid; echo $?; done; echo $(echo end)"
    )
    words = ["bash", "-c", f"exec 3<>/root/family.fifo; {script}"]
    trio.run(1, "sh", "-c", "rm -f /root/family.fifo; mkfifo /root/family.fifo")
    process = trio.ssi.person.start(
        ["ssi", "exec", "-c", str(trio.number), "1", "--", *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert process.stdout
    assert process.stdin
    pid = process.stdout.readline().decode().strip()
    move(trio, pid, 2)
    trio.run(1, "sh", "-c", "echo 1 >/root/family.fifo")
    process.stdin.write(b"go\n")
    process.stdin.flush()
    trio.run(1, "sh", "-c", "printf '1\\n1\\n' >/root/family.fifo")
    said, _ = process.communicate(timeout=60)
    assert said.decode().split() == ["node2", "1", "2", "3", "end"]
    assert process.returncode == os.EX_OK


PIPES = """\
echo $$
read -r line
(exec 5>&1; read -r l <&3; echo "child has $l on $(uname -n)" >&5) &
exec 4> >(while read -r l; do echo "piped $l on $(uname -n)"; done; echo "pipe end")
echo one >&4
read -r line
echo two >&4
echo x >&3
wait %1
echo "waited $?"
read -r line
echo three >&4
exec 4>&-
wait
echo "end on $(uname -n)"
"""


def test_pipes_to_children_are_where_the_children_are(trio: Cluster) -> None:
    """A terminal that a child inherits also leads home, wherever the child was born."""
    script = f"rm -f /root/x.fifo; mkfifo /root/x.fifo; exec 3<>/root/x.fifo; {PIPES}"
    process = trio.ssi.person.start(
        ["ssi", "exec", "-c", str(trio.number), "1", "--", "bash", "-c", script],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert process.stdout
    assert process.stdin

    def read(count: int) -> list[str]:
        assert process.stdout
        return [process.stdout.readline().decode().strip() for _ in range(count)]

    (pid,) = read(1)
    said = []
    for node, count in ((2, 1), (3, 3), (1, 3)):
        move(trio, pid, node)
        process.stdin.write(b"go on\n")
        process.stdin.flush()
        said.append(read(count))
    assert process.wait(60) == os.EX_OK
    assert said[0] == ["piped one on node2"]
    assert sorted(said[1]) == ["child has x on node2", "piped two on node2", "waited 0"]
    assert said[2] == ["piped three on node2", "pipe end", "end on node1"]
    check_empty(trio)


def test_a_node_dies(trio: Cluster) -> None:
    """If a child's node dies, the parent is told. If the parent's dies, children are orphans."""
    parent = Parent(trio)
    move(trio, parent.pid, 2)
    child = parent.fork()
    move(trio, parent.pid, 3)
    stays = parent.fork()
    trio.crash(2)
    assert parent.wait(child) == signal.SIGKILL
    assert parent.ask("poll") == ["0", "0"]
    trio.boot(2)
    trio.reset(1, 2, 3)
    move(trio, parent.pid, 1)
    assert trio.run(2, "ps", "-o", "ppid=", "-p", stays).split() == [parent.pid]
    move(trio, parent.pid, 2)
    trio.crash(2)
    wait_until(lambda: is_orphan(trio, 1, stays), "init is its parent")
    trio.run(1, "kill", stays)
    parent.end()


def test_a_parent_hears_of_children_whose_home_has_died(trio: Cluster) -> None:
    """While the home is down a child only follows its parent. Later its new ghost reports."""
    trio.reset(1, 2, 3)
    parent = Parent(trio)
    move(trio, parent.pid, 2)
    left, unreaped, from_remnant, at_home = children = [parent.fork() for _ in range(4)]
    for pid in parent.pid, *children:
        move(trio, pid, 3)
    trio.crash(2)
    wait_until(lambda: trio.run(3, "cluster") == "1,3\n", "node 3 misses node 2")
    refused = trio.try_run(1, "migrate", "1", left)
    assert (refused.status, "its home node is down" in refused.err) == (1, True), refused
    trio.reset(1, 2, 3)
    move(trio, left, 1)
    trio.run(2, "kill", "-STOP", left)
    wait_until(lambda: parent.ask("poll")[0] == left, "the parent hears of the stop")
    trio.run(2, "kill", "-CONT", left)
    assert os.WIFCONTINUED(parent.wait(left))
    trio.run(2, "kill", left)
    assert parent.wait(left) == signal.SIGTERM
    move(trio, unreaped, 1)
    trio.run(2, "kill", "-KILL", unreaped)
    wait_until(lambda: trio.try_run(2, "kill", "-0", unreaped).status, "its ghost has ended")
    move(trio, parent.pid, 1)
    assert parent.wait(unreaped) == signal.SIGKILL
    move(trio, from_remnant, 2, 3)
    move(trio, at_home, 2)
    for child in from_remnant, at_home:
        trio.run(2, "kill", child)
        assert parent.wait(child) == signal.SIGTERM
    parent.end()
    check_empty(trio)


@pytest.mark.parametrize("loss", ["remnant", "home"])
def test_a_parent_keeps_children_that_outlive_its_remnant(trio: Cluster, loss: str) -> None:
    trio.reset(1, 2, 3)
    parent = Parent(trio)
    move(trio, parent.pid, 2)
    stays, moved = parent.fork(), parent.fork()
    move(trio, moved, 3)
    move(trio, parent.pid, 1)
    if loss == "home":
        trio.crash(2)
        assert parent.wait(stays) == signal.SIGKILL
    else:
        run_in_ramdisk(trio, 2, f"kill -KILL {parent.pid}")
    for child in [moved] if loss == "home" else [moved, stays]:
        for number, status in (
            (signal.SIGSTOP, signal.SIGSTOP << 8 | 0x7F),
            (signal.SIGCONT, CONTINUED),
            (signal.SIGTERM, signal.SIGTERM),
        ):
            parent.ask("kill", child, number)
            assert parent.wait(child) == status
    assert parent.ask("poll") == ["none"]
    parent.end()
    trio.reset(1, 2, 3)
    check_empty(trio)
