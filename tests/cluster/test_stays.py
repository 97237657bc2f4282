# SPDX-License-Identifier: GPL-2.0-or-later
"""A process stays if it cannot replace its ghost, remnant, placeholder or stand-in."""

from __future__ import annotations

import contextlib
import functools
import signal
import subprocess
from collections.abc import Iterator

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import Cluster, kill_daemon, run_in_ramdisk, set_fault
from support.pairs import HEAD, Pair
from support.relatives import PROGRAM, Parent, check_empty, check_stays, move

PAIRS = TOP / "tests/programs/pairs.py"

IMAGES = ["pstree.img", "pagemap-*.img"]
"""What CRIU reads first (it breaks over that), and what only the process that it makes does."""

HEAVY = "ballast = b'x' * (24 << 20)\n"
"""Its memory follows."""


@pytest.fixture
def parent(trio: Cluster, request: pytest.FixtureRequest) -> Iterator[Parent]:
    """A parent on node 1; in the end nothing is left of it or its children."""
    parent = Parent(trio, getattr(request, "param", "") + PROGRAM)
    yield parent
    trio.try_run(3, "pkill", "-KILL", "-f", "Has children, and tells")
    parent.end()
    check_empty(trio)


def is_stopped(cluster: Cluster, node: int, pid: str) -> bool:
    """Return whether the process is stopped in the kernel of a node."""
    return "\nState:\tT" in cluster.run(node, "cat", f"/run/ssi/proc/{pid}/status")


@pytest.mark.parametrize("missing", IMAGES)
@pytest.mark.parametrize("parent", ["", HEAVY], ids=["small", "heavy"], indirect=True)
def test_its_ghost_is_there_again(trio: Cluster, parent: Parent, missing: str) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    for _ in range(2):
        check_stays(trio, parent.pid, 1, missing)
        assert parent.ask("poll") == ["0", "0"]
        assert parent.where == "node2"
    trio.run(1, "kill", child)
    assert parent.wait(child) == signal.SIGTERM
    # The ghost still handles signals and requests.
    trio.run(1, "kill", "-CHLD", parent.pid)
    move(trio, parent.pid, 3, 1)
    assert parent.ask("poll") == ["none"]
    assert parent.where == "node1"


FILE = "kept = open('/root/vanishes', 'w')\n"


@pytest.mark.parametrize("parent", [FILE], ids=["file"], indirect=True)
def test_a_file_that_vanishes(trio: Cluster, parent: Parent) -> None:
    move(trio, parent.pid, 2)
    check_stays(trio, parent.pid, 1, "../../../../sysroot/root/vanishes")
    assert parent.ask("poll") == ["none"]
    assert parent.where == "node2"


def test_its_placeholder_is_there_again(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    move(trio, child, 3)
    for images in IMAGES:
        check_stays(trio, child, 2, images, "the process cannot move to node2")
    assert parent.ask("poll") == ["0", "0"]
    move(trio, child, 2, 1)
    assert parent.ask("poll") == ["0", "0"]
    trio.run(1, "kill", child)
    assert parent.wait(child) == signal.SIGTERM


def test_what_was_left_for_its_child_is_there_again(trio: Cluster, parent: Parent) -> None:
    move(trio, parent.pid, 2)
    child = parent.fork()
    move(trio, parent.pid, 3)
    for images in IMAGES:
        check_stays(trio, parent.pid, 2, images, "the process cannot move to node2")
    assert parent.ask("poll") == ["0", "0"]
    trio.run(1, "kill", child)
    assert parent.wait(child) == signal.SIGTERM
    move(trio, parent.pid, 2, 1)
    assert parent.ask("poll") == ["none"]


def test_its_stand_in_is_there_again(trio: Cluster, parent: Parent) -> None:
    children = [parent.fork(), parent.fork()]
    for child in children:
        move(trio, child, 2)
    for images in IMAGES:
        check_stays(trio, parent.pid, 2, images, "the process cannot be restored")
        for child in children:
            assert trio.run(2, "ps", "-o", "ppid=", "-p", child).split() == [parent.pid]
    trio.run(3, "kill", "-STOP", children[0])
    assert parent.wait(children[0]) == signal.SIGSTOP << 8 | 0x7F
    trio.run(3, "kill", "-KILL", children[0])
    assert parent.wait(children[0]) == signal.SIGKILL
    move(trio, parent.pid, 2)
    assert parent.ask("poll") == ["0", "0"]
    trio.run(1, "kill", children[1])
    assert parent.wait(children[1]) == signal.SIGTERM


def test_others_have_its_descriptors(trio: Cluster, parent: Parent) -> None:
    move(trio, parent.pid, 2)
    child = parent.ask("fork-loud")[0]
    move(trio, parent.pid, 3)
    for node, refusal in (1, "return to its home node"), (2, "move to node2"):
        for images in IMAGES:
            check_stays(trio, parent.pid, node, images, f"the process cannot {refusal}")
            trio.run(3, "kill", "-USR1", child)
            assert parent.read() == ["child", "node2"]
            assert parent.ask("poll") == ["0", "0"]
    move(trio, parent.pid, 1)
    trio.run(3, "kill", "-USR1", child)
    assert parent.read() == ["child", "node2"]
    trio.run(3, "kill", child)
    assert parent.wait(child) == signal.SIGTERM


def test_the_fork_of_its_ghost_runs_last(trio: Cluster, parent: Parent) -> None:
    """The fork that keeps the child's descriptors must end, even if it runs after the failure."""
    move(trio, parent.pid, 2)
    parent.ask("fork-loud")
    move(trio, parent.pid, 3)
    for _ in range(5):
        trio.run(1, "chrt", "--fifo", "--reset-on-fork", "--pid", "1", parent.pid)
        check_stays(trio, parent.pid, 1, "pstree.img")


def test_a_stopped_one_is_still_stopped(trio: Cluster, parent: Parent) -> None:
    move(trio, parent.pid, 2)
    trio.run(2, "kill", "-STOP", parent.pid)
    wait_until(functools.partial(is_stopped, trio, 1, parent.pid), "its ghost has stopped")
    check_stays(trio, parent.pid, 1)
    for node in (1, 2):
        wait_until(functools.partial(is_stopped, trio, node, parent.pid), f"it is so on node{node}")
    trio.run(1, "kill", "-CONT", parent.pid)
    assert parent.ask("poll") == ["none"]


USER = """\
import os, resource
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 200))
os.setgroups([33, 34]); os.setgid(65534); os.setuid(65534)
"""

WHOSE = "cd /run/ssi/proc/$0 && grep -E '^(Uid|Gid|Groups|Cap...|NoNewPrivs):' status && cat limits"


@pytest.mark.parametrize("parent", ["", USER], ids=["root", "nobody"], indirect=True)
def test_it_is_whose_it_was(trio: Cluster, parent: Parent) -> None:
    move(trio, parent.pid, 2)
    ghost = trio.run(1, "sh", "-c", WHOSE, parent.pid)
    check_stays(trio, parent.pid, 1)
    assert trio.run(1, "sh", "-c", WHOSE, parent.pid) == ghost
    move(trio, parent.pid, 1)
    assert parent.ask("poll") == ["none"]


PAIR = """
if child := fork():
    move(2, child)
    print(child, flush=True)
    sys.stdin.readline()
    assert attempt(socket.send_fds, mine, [b"x"], [0]) == "EPERM"
    mine.sendall(b"x" * 70000)
    move(1, child)
    mine.close()
    print(end(child))
else:
    count = 0
    while data := other.recv(1000):
        count += len(data)
    os._exit(count // 10000)
"""


@pytest.mark.parametrize("missing", IMAGES)
def test_a_socket_is_one(trio: Cluster, missing: str) -> None:
    words = ["ssi", "exec", "-c", str(trio.number), "1", "--", "python3", "-c", HEAD + PAIR]
    words += ["STREAM"]
    process = trio.ssi.person.start(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout
    check_stays(trio, process.stdout.readline().decode().strip(), 1, missing)
    said, _ = process.communicate(b"go\n", timeout=60)
    assert said == b"7\n"


def test_criu_is_killed(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    move(trio, child, 3)
    for pid, node, source in ((child, 2, 3), (parent.pid, 1, 2)):
        set_fault(trio, node, "arrival-restoring criu")
        assert trio.try_run(3, "migrate", str(node), pid).status == 1
        assert trio.run(3, "where_pid", pid) == f"{source}\n"
        assert parent.ask("poll") == ["0", "0"]


THREAD_AND_SIGNAL = """\
import os, signal, threading, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGRTMIN])
os.kill(os.getpid(), signal.SIGRTMIN)
threading.Thread(target=time.sleep, args=[3600], daemon=True).start()
"""


def restart_daemon_at(cluster: Cluster, point: str, pid: str, node: int) -> None:
    """Have the target's ssid die at a point of a migration, and check that the process stays."""
    before = cluster.run(3, "where_pid", pid)
    set_fault(cluster, node, point)
    assert cluster.try_run(int(before), "migrate", str(node), pid).status == 1
    cluster.node(node).wait_until("true")
    assert cluster.run(3, "where_pid", pid) == before


@pytest.mark.parametrize("point", ["arrival-called", "arrival-restoring", "arrival-restored"])
def test_its_ghost_returns_after_a_restart_of_ssid(trio: Cluster, point: str) -> None:
    # The process's pipes and parent must not depend on the ssid of node 1.
    script = """
        mkdir $0; cd $0
        { echo one; until [ -e go ]; do sleep 0.2; done; echo two; } |
            { python3 -c "$1"; echo $? >status; } 2>&1 | cat >out
    """
    program = f"{THREAD_AND_SIGNAL}\nfor _ in 1, 2: print(os.getpid(), input(), flush=True)\n"
    program += "while signal.sigtimedwait([signal.SIGRTMIN], 0): print('signal')\nexit(7)"
    start = 'setsid sh -c "$@" </dev/null >/dev/null 2>&1 &'
    directory = f"/root/{point}"
    trio.run(1, "sh", "-c", start, "sh", script, directory, program)
    trio.node(1).wait_until("test", "-s", f"{directory}/out")
    pid = trio.run(1, "cat", f"{directory}/out").split()[0]
    move(trio, pid, 2)
    for _ in range(2):
        restart_daemon_at(trio, point, pid, 1)
    trio.run(1, "touch", f"{directory}/go")
    trio.node(1).wait_until("test", "-s", f"{directory}/status")
    trio.node(1).wait_until("grep", "signal", f"{directory}/out")
    said = trio.run(1, "sh", "-c", "cd $0; cat out status; rm -r $0", directory)
    assert said.splitlines() == [f"{pid} one", f"{pid} two", "signal", "7"]
    check_empty(trio)


PASSES = """
import os, subprocess, sys, time
child = subprocess.Popen([sys.argv[1], "600"], stdout=-3) if sys.argv[1:] else None
print(os.getpid(), flush=True)
while not os.path.exists("go"):
    with open("nodes", "a") as file:
        print(os.uname().nodename, file=file)
    time.sleep(0.05)
if child:
    child.terminate()
    print(child.wait())
while signal.sigtimedwait([signal.SIGRTMIN], 0):
    print("signal")
exit(7)
"""

START_COPY = """
mkdir -m 777 $0; cd $0; cp /usr/bin/python3 /usr/bin/sleep .
script='{ setpriv --reuid $0 ./python3 -c "$@"; echo $? >status; } 2>&1 | cat >out; touch done'
setsid sh -c "$script" "$@" </dev/null >/dev/null 2>&1 &
"""


@contextlib.contextmanager
def staying_on_node2(cluster, user=0, ballast="", child=""):
    """Yield the PID and directory of a process on node 2, and check that it has only run there."""
    directory = "/srv/last-phase"
    program = THREAD_AND_SIGNAL + ballast + PASSES
    cluster.run(1, "sh", "-c", START_COPY, directory, str(user), program, *child.split())
    try:
        cluster.node(1).wait_until("test", "-s", f"{directory}/out")
        pid = cluster.run(1, "cat", f"{directory}/out").strip()
        cluster.run(3, "migrate", *(["--tree"] if child else []), "2", pid)
        cluster.run(2, "truncate", "-s0", f"{directory}/nodes")
        yield pid, directory
        assert cluster.run(3, "where_pid", pid) == "2\n"
        cluster.node(2).wait_until("test", "-s", f"{directory}/nodes")
        cluster.run(1, "touch", f"{directory}/go")
        cluster.node(1).wait_until("test", "-e", f"{directory}/done")
        said = cluster.run(1, "sh", "-c", "cd $0; cat out status; sort -u nodes", directory)
        assert said.split() == [pid, *(["-15"] if child else []), "signal", "7", "node2"]
    finally:
        cluster.run(1, "sh", "-c", "pkill -KILL -f '^./(python3|sleep)'; rm -r $0", directory)
    check_empty(cluster)


@pytest.mark.parametrize(
    ("user", "ballast"), [(0, ""), (65534, ""), (0, HEAVY)], ids=["root", "nobody", "heavy"]
)
def test_its_ghost_returns_after_a_failure_in_the_last_phase(trio, user, ballast):
    """The kernel refuses a file without execute permission as /proc/PID/exe."""
    with staying_on_node2(trio, user, ballast) as (pid, directory):
        ghost = trio.run(1, "sh", "-c", WHOSE, pid)
        trio.run(2, "chmod", "-x", f"{directory}/python3")
        for node in "1", "3", "1":
            assert trio.try_run(3, "migrate", node, pid).status == 1
        assert trio.run(1, "sh", "-c", WHOSE, pid) == ghost


@pytest.mark.parametrize("program", ["python3", "sleep"], ids=["parent", "child"])
def test_a_tree_stays_after_a_failure_in_the_last_phase(trio, program):
    with staying_on_node2(trio, child="./sleep") as (pid, directory):
        trio.run(2, "chmod", "-x", f"{directory}/{program}")
        for node in "1", "3", "1":
            assert trio.try_run(3, "migrate", "--tree", node, pid).status == 1


@pytest.mark.parametrize("child", ["", "./sleep"], ids=["process", "tree"])
def test_its_ghost_returns_if_criu_dies_during_the_restore(trio, child):
    with staying_on_node2(trio, child=child) as (pid, _):
        set_fault(trio, 1, "arrival-opening criu")
        assert trio.try_run(3, "migrate", *(["--tree"] if child else []), "1", pid).status == 1


HOLDERS = "for fd in /proc/[0-9]*/fd/*; do [ $(readlink $fd) = $0 ] && cat ${fd%/fd/*}/comm; done"


@pytest.mark.parametrize("point", ["arrival-restored", "arrival-ready", "arrival-ended"])
def test_its_pipe_ends_with_it_after_a_restart_of_ssid(trio: Cluster, point: str) -> None:
    script = (
        "sh -c 'echo $$; exec sleep 600' | { read pid; echo $pid >/root/pid; cat; rm /root/pid; }"
    )
    trio.run(1, "sh", "-c", 'setsid sh -c "$0" </dev/null >/dev/null 2>&1 &', script)
    trio.node(1).wait_until("test", "-s", "/root/pid")
    pid = trio.run(1, "cat", "/root/pid").strip()
    pipe = trio.run(1, "readlink", f"/run/ssi/proc/{pid}/fd/1").strip()
    move(trio, pid, 2)
    set_fault(trio, 1, point)
    trio.try_run(2, "migrate", "1", pid)
    # ssid removes the file just before it dies.
    wait_until(
        lambda: not trio.try_run(1, "test", "!", "-e", "/run/ssi/fault").status, "a new ssid"
    )
    move(trio, pid, 3, 1)
    trio.run(1, "kill", pid)
    try:
        wait_until(lambda: trio.try_run(1, "test", "-e", "/root/pid").status, "EOF", timeout=20)
    except TimeoutError:
        pytest.fail(str(trio.try_run(1, "sh", "-c", HOLDERS, pipe, ramdisk=True)))


def test_its_ghost_returns_although_it_has_dropped_its_capabilities(trio: Cluster) -> None:
    start = "setsid onnode 2 setpriv --bounding-set -all sleep 600 <&- >&- 2>&- & echo $!"
    pid = trio.run(1, "sh", "-c", start).strip()
    trio.node(2).wait_until("grep", "-x", "sleep", f"/run/ssi/proc/{pid}/comm")
    restart_daemon_at(trio, "arrival-restored", pid, 1)
    trio.run(1, "kill", pid)
    check_empty(trio)


@pytest.mark.parametrize(
    "parent", ["", USER, HEAVY], ids=["root", "nobody", "heavy"], indirect=True
)
def test_its_proxy_returns_after_a_restart_of_ssid(trio: Cluster, parent: Parent) -> None:
    child = parent.fork()
    move(trio, parent.pid, 2)
    move(trio, child, 3)
    for point in "arrival-called", "arrival-restoring", "arrival-restored":
        restart_daemon_at(trio, point, child, 2)
        assert parent.ask("poll") == ["0", "0"]
    trio.run(3, "kill", "-STOP", child)
    assert parent.wait(child) == signal.SIGSTOP << 8 | 0x7F
    restart_daemon_at(trio, "arrival-restored", child, 2)
    assert is_stopped(trio, 3, child)
    trio.run(3, "kill", "-KILL", child)
    wait_until(lambda: parent.wait(child) == signal.SIGKILL, "the parent hears of its death")


HOLD = """\
cd /run/ssi/public; rm -f fault.reached
(until [ -e fault.reached ]; do sleep 0.1; done; touch /sysroot/root/held
while [ -e /sysroot/root/held ]; do sleep 0.1; done
echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""

KILL_CRIU = """
echo started; read -r _
until [ -e /root/held ]; do sleep 0.1; done
pid=$(grep -lx criu /run/ssi/proc/[0-9]*/comm | cut -d/ -f5)
timeout -s KILL --foreground 1 sh -c "kill -9 $pid"; echo $? $pid
read -r _; rm /root/held
"""

KILL_GIVEN = """
echo started; read -r pid
kill -0 "$pid" 2>/dev/null; found=$?
timeout -s KILL --foreground 2 sh -c "kill -9 $pid" 2>/dev/null; echo $found $?
"""


def tell(process: subprocess.Popen[bytes], line: bytes) -> list[bytes]:
    """Send a line to a script, and return the words of its answer."""
    process.stdin.write(line + b"\n")
    process.stdin.flush()
    return process.stdout.readline().split()


@pytest.mark.parametrize(
    ("node", "other", "point"), [(1, 2, "arrival-ready"), (2, 1, "departure-ready")]
)
def test_root_cannot_kill_it_by_killing_criu(trio, parent, node, other, point) -> None:
    """While the other node stands still at the point, the process would die with this CRIU.

    The scripts start first, because starting a command may need the node that stands still.
    """
    child = parent.fork()
    move(trio, parent.pid, 2)
    local = trio.start(node, "env", "SSI_PROC=local", "sh", "-c", KILL_CRIU)
    remote = trio.start(3, "sh", "-c", KILL_GIVEN)
    assert local.stdout.readline() == remote.stdout.readline() == b"started\n"
    run_in_ramdisk(trio, other, HOLD)
    set_fault(trio, other, f"{point} wait")
    moving = trio.start(3, "migrate", "2", child)
    try:
        status, criu = tell(local, b"")
        assert status == b"137"
        if node == 2:  # the PID of the source's CRIU is private to its node
            # A new ssid asks all nodes before it reports ESRCH, so the second kill may block.
            assert tell(remote, criu) in ([b"1", b"1"], [b"1", b"137"])
    finally:
        local.communicate(b"\n")
        remote.communicate(b"none\n")
    moving.communicate()
    assert moving.returncode == 0
    assert trio.run(3, "where_pid", child) == "2\n"
    assert parent.ask("poll") == ["0", "0"]


@pytest.mark.slow
@pytest.mark.parametrize("node", [1, 2])
def test_a_daemon_is_killed_then(trio: Cluster, node: int) -> None:
    trio.run(1, "sh", "-c", "cat >/root/pairs.py", given=PAIRS.read_bytes())
    pair = Pair(trio, "pairs.py")
    assert pair.move("child", 2)
    check_stays(trio, pair.pids["child"], 1)
    kill_daemon(trio, node)
    pair.wait_moved("child", 1, by=3)
    came = pair.stop(3)
    for name in pair.pids:
        assert came[name, "sent"] == came[name, "arrived"]
