# SPDX-License-Identifier: GPL-2.0-or-later
"""A parent hears what has happened to its child and nothing else, and a group stays whole."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, find_ioproxy, kill_daemon, run_in_ramdisk
from support.relatives import Parent, move

STOPPED, CONTINUED = signal.SIGSTOP << 8 | 0x7F, 0xFFFF
TIMEOUT_S = 60


@pytest.fixture
def parent(trio: Cluster) -> Iterator[Parent]:
    """A parent on node 1."""
    parent = Parent(trio)
    yield parent
    trio.try_run(3, "pkill", "-KILL", "-f", "Has children, and tells")
    parent.end()


def python(cluster: Cluster, script: str, *args: str) -> list[str]:
    """Return the words that a script prints on node 1."""
    done = cluster.try_run(1, "python3", "-c", script, *args, timeout_s=TIMEOUT_S)
    assert (done.status, done.err) == (0, "")
    return done.out.split()


# The parent runs before its child whenever it can, and so sees each state of the child.
HEARS = """
import os, signal, subprocess, sys, threading, time
def hear():
    while True:
        heard.append(os.waitpid(child, os.WUNTRACED | os.WCONTINUED)[1])
        if os.WIFSIGNALED(heard[-1]):
            return
def send(number):
    count = len(heard)
    subprocess.run(["onnode", "3", "kill", f"-{number}", str(child)], check=True)
    while len(heard) == count:
        time.sleep(0.02)
def move(node):
    subprocess.run(["migrate", str(node), str(child)], check=True)
def start(*argv):
    global child, heard, hearing
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    process.stdout.readline()
    started.append(process)
    child, heard, hearing = process.pid, [], threading.Thread(target=hear)
    hearing.start()
    os.sched_setscheduler(hearing.native_id, os.SCHED_FIFO, os.sched_param(1))
started = []
exec(sys.argv[1])
send("KILL")
hearing.join()
print(*heard)
"""


@pytest.mark.short
@pytest.mark.parametrize(
    "command",
    ["echo; exec cat", "exec 3<&0; cat <&3 & echo; wait"],
    ids=["alone", "its descriptors stay in use"],
)
def test_a_stopped_child_that_is_killed_has_not_continued(trio: Cluster, command: str) -> None:
    steps = f"start('onnode', '2', 'sh', '-c', {command!r}); send('STOP')"
    assert python(trio, HEARS, steps) == [str(STOPPED), "9"]


# The ghost gets SIGCONT first. A body that stops again at once may never be seen running.
CONTINUED_AT_HOME = """
import os, signal, subprocess
stops = "import os, signal\\nfor _ in range(20): os.kill(os.getpid(), signal.SIGSTOP)"
child = subprocess.Popen(["onnode", "2", "python3", "-c", stops])
count = 0
while os.WIFSTOPPED(os.waitpid(child.pid, os.WUNTRACED)[1]):
    count += 1
    os.kill(child.pid, signal.SIGCONT)
print(count)
"""


def test_a_child_that_is_continued_at_home_stops_again(trio: Cluster) -> None:
    """Twenty waits of ssid for the ghost's stop would take longer than TIMEOUT_S."""
    assert python(trio, CONTINUED_AT_HOME) == ["20"]


@pytest.mark.short
def test_a_stopped_child_that_moves_stays_stopped(trio: Cluster) -> None:
    steps = "start('sh', '-c', 'echo; exec sleep 1000'); send('STOP'); move(2); move(1)"
    steps += "; send('CONT'); send('STOP')"
    assert python(trio, HEARS, steps) == [str(STOPPED), str(CONTINUED), str(STOPPED), "9"]


def test_a_stop_is_still_to_be_collected_after_both_have_moved(
    trio: Cluster, parent: Parent
) -> None:
    child = parent.fork()
    trio.run(1, "kill", "-STOP", child)
    move(trio, parent.pid, 2)
    move(trio, child, 2)
    assert parent.wait(child) == STOPPED
    trio.run(1, "kill", "-CONT", child)
    assert parent.wait(child) == CONTINUED


# A descendant's visit leaves stand-ins of all its ancestors on node 3.
VISITED = """
import subprocess, sys
visit = 'sh -c "migrate 3 \\\\$\\\\$"'
script = f'down() {{ if [ $1 = 0 ]; then {visit}; else (down $(($1 - 1)); :); fi; }}'
script += f'; down {sys.argv[1]}; migrate 3 $$; hostname; exit 7'
print(subprocess.Popen(["sh", "-c", script], process_group=0).wait())
"""


@pytest.mark.parametrize("depth", [1, 4])
def test_the_end_of_a_process_that_has_replaced_its_stand_in(trio: Cluster, depth: int) -> None:
    assert python(trio, VISITED, str(depth)) == ["node3", "7"]


# The stand-in of `middle` ends with its process, and leaves that of `orphan` behind.
ORPHANED = """
import os, subprocess, time
def move():
    subprocess.run(["migrate", "3", str(os.getpid())], check=True)
def fork(work):
    if (pid := os.fork()) == 0:
        work()
        os._exit(0)
    return pid
def wait_gone(pid):
    while os.getppid() == pid:
        time.sleep(0.1)
def leave_child():
    own = os.getpid()
    fork(lambda: (move(), os.write(visited, b"x"), wait_gone(own)))
def orphan(parent):
    leave_child()
    wait_gone(parent)
    while subprocess.call(["onnode", "3", "test", "-e", f"/run/ssi/proc/{parent}"]) == 0:
        time.sleep(0.1)
    move()
    print(os.uname().nodename, flush=True)
    os.write(visited, b"%d" % os.getpid())
def middle():
    own = os.getpid()
    leave_child()
    os.read(visits, 1)
    fork(lambda: orphan(own))
    os.read(visits, 1)
visits, visited = os.pipe()
os.waitpid(fork(middle), 0)
ghost = int(os.read(visits, 10))
while os.path.exists(f"/run/ssi/proc/{ghost}"):
    time.sleep(0.1)
"""


def test_the_end_of_an_orphan_that_has_replaced_its_stand_in(trio: Cluster) -> None:
    assert python(trio, ORPHANED) == ["node3"]


# A child on node 2 keeps the shell's stand-in there, which the shell then replaces.
FOLLOWS = """
onnode 2 sleep 1000 <&- >&- 2>&- &
until onnode 2 test /run/ssi/proc/$!/exe -ef /bin/sleep; do :; done
migrate 2 $$
"""


def test_a_leader_that_has_replaced_its_stand_in_outlives_a_visit(trio: Cluster) -> None:
    script = FOLLOWS + "onnode 3 sh -c 'onnode 2 hostname; :'; kill $!; echo alive"
    assert trio.run(1, "setsid", "-w", "sh", "-c", script) == "node2\nalive\n"


def test_a_leader_follows_a_member_that_has_replaced_its_stand_in(trio: Cluster) -> None:
    script = 'set -m; (sh -c "$0"; migrate 2 $BASHPID; hostname; :) & wait $!'
    assert trio.run(1, "bash", "-c", script, FOLLOWS + "kill $!") == "node2\n"


def test_commands_end_and_start_after_the_visitors_stand_in_is_killed(trio: Cluster) -> None:
    script = "onnode 2 sh -c 'echo $PPID; read _; exit 7'; echo $?"
    shell = trio.start(1, "setsid", "-w", "sh", "-c", script)
    stat = f"/proc/{int(shell.stdout.readline())}/stat"
    assert run_in_ramdisk(trio, 2, f"kill -KILL $(cut -d ' ' -f 4 {stat})").status == 0
    assert shell.communicate(b"\n", timeout=TIMEOUT_S)[0] == b"7\n"
    assert trio.run(1, "onnode", "2", "hostname") == "node2\n"


@pytest.mark.slow
def test_a_stand_in_that_comes_too_late_is_replaced(trio: Cluster) -> None:
    above = trio.run(1, "setsid", "-w", "sh", "-c", "onnode 2 sh -c 'echo $PPID'; :").strip()
    visitors = run_in_ramdisk(trio, 2, f"cut -d ' ' -f 4 /proc/{above}/stat").out.strip()
    assert run_in_ramdisk(trio, 2, f"kill -STOP {visitors}").status == 0
    script = "echo $$; onnode 2 true; read _; onnode 2 sh -c 'echo $PPID'; :"
    shell = trio.start(1, "setsid", "-w", "sh", "-c", script)
    pid = int(shell.stdout.readline())

    def has_record() -> bool:
        return run_in_ramdisk(trio, 2, f"test -e /run/ssi/standins/{pid}").status == 0

    wait_until(has_record, "ssid starts the stand-in")
    wait_until(lambda: not has_record(), "ssid has given up", timeout=TIMEOUT_S)
    assert run_in_ramdisk(trio, 2, f"kill -CONT {visitors}").status == 0
    assert shell.communicate(b"\n", timeout=TIMEOUT_S)[0] == b"%d\n" % pid


def leave_member(cluster: Cluster, script: str) -> str:
    """Run `script` as a group's leader, which leaves a sleep on node 2; return the group."""
    job = f'set -m; {script} & group=$!; wait $group; echo "$group"'
    group = cluster.try_run(1, "bash", "-c", job, timeout_s=TIMEOUT_S).out.strip()
    where = f"where_pid $(pgrep -g {group})"
    wait_until(lambda: cluster.try_run(1, "sh", "-c", where).out == "2\n", "node2 has the member")
    return group


def kill_group(cluster: Cluster, node: int, group: str) -> None:
    """Signal a group, and see its members end."""
    cluster.run(node, "bash", "-c", f"kill -- -{group}")
    wait_until(lambda: cluster.try_run(1, "pgrep", "-g", group).status, "the members have ended")
    assert cluster.try_run(node, "bash", "-c", f"kill -0 -- -{group}").status == 1


SLEEPS = "sleep 1000 <&- >&- 2>&- &"


@pytest.mark.parametrize(
    ("script", "node"),
    [
        (f"onnode 2 sh -c '{SLEEPS}'", 1),
        (f"(onnode 2 sh -c '{SLEEPS}'; :)", 2),
        (f"onnode 3 sh -c \"onnode 2 sh -c '{SLEEPS}'; :\"", 3),
        (f"onnode 2 sh -c '({SLEEPS}); migrate 3 $$; :'", 1),
    ],
    ids=["of the leader", "of a child", "by a third node", "of a leader that moves on"],
)
def test_a_signal_reaches_a_group_whose_leader_has_ended(
    trio: Cluster, script: str, node: int
) -> None:
    kill_group(trio, node, leave_member(trio, script))


NEXT_PID = "echo $(($0 - 1)) >/run/ssi/proc/sys/kernel/ns_last_pid; sh -c 'echo $$'; :"


def test_the_number_of_a_group_is_taken_while_a_member_lives(trio: Cluster) -> None:
    group = leave_member(trio, f"onnode 2 sh -c '{SLEEPS}'")
    assert trio.run(1, "sh", "-c", NEXT_PID, group).strip() != group
    kill_group(trio, 1, group)
    wait_until(lambda: trio.run(1, "sh", "-c", NEXT_PID, group).strip() == group, "it is free")


DIES_LATER = """\
cd /run/ssi/public; rm -f fault.reached; echo signal-sent wait >fault
(until [ -e /sysroot/root/forgotten ]; do sleep 0.1; done
kill -9 "$(cat /run/ssi/ssid.pid)"; rm /sysroot/root/forgotten fault.reached) <&- >&- 2>&- &
"""


@pytest.mark.slow
def test_a_kill_succeeds_though_its_daemon_dies_after_the_signal(trio: Cluster) -> None:
    """The next ssid repeats the request when the group's home has forgotten the group."""
    group = leave_member(trio, f"onnode 2 sh -c '{SLEEPS}'")
    assert run_in_ramdisk(trio, 3, DIES_LATER).status == 0
    script = f"kill -- -{group} 2>/dev/null; echo $? >/root/killed"
    with trio.start(3, "setsid", "--fork", "--wait", "bash", "-c", script):
        wait_until(lambda: trio.run(1, "sh", "-c", NEXT_PID, group).strip() == group, "it is free")
        trio.run(1, "touch", "/root/forgotten")
    wait_until(lambda: trio.try_run(1, "cat", "/root/killed").out, "kill has returned")
    assert trio.run(1, "cat", "/root/killed") == "0\n"


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["ssid", "node"])
def test_a_group_is_found_after_its_home_was_away(trio: Cluster, lost: str) -> None:
    group = leave_member(trio, f"onnode 2 sh -c '{SLEEPS}'")
    if lost == "ssid":
        kill_daemon(trio, 1)
    else:
        trio.crash(1)
        trio.boot(1)
    assert trio.run(1, "sh", "-c", NEXT_PID, group).strip() != group
    kill_group(trio, 1, group)


CONNECTS = """
import signal, socket
signal.signal(signal.SIGALRM, lambda *_: None)
for _ in range(3):
    with socket.socket(socket.AF_UNIX) as client:
        signal.setitimer(signal.ITIMER_REAL, 0.002, 0.01)
        client.connect("/tmp/timed.sock")
        signal.setitimer(signal.ITIMER_REAL, 0)
        print(client.getpeername())
"""
LISTENS = """
import os, socket, sys
server = socket.create_server("/tmp/timed.sock", family=socket.AF_UNIX)
print(flush=True)
sys.stdin.read()
os.unlink("/tmp/timed.sock")
"""


def test_a_signal_does_not_interrupt_a_connect_that_need_not_wait(trio: Cluster) -> None:
    server = trio.start(2, "python3", "-c", LISTENS)
    assert server.stdout
    server.stdout.readline()
    try:
        assert python(trio, CONNECTS) == ["/tmp/timed.sock"] * 3
    finally:
        server.communicate()


@pytest.mark.parametrize(
    "command",
    [
        "echo; {gate}; echo hello | onnode 2 cat",
        "onnode 2 sh -c 'echo; echo hello; {gate}; exec sleep 1001 >&-' &",
    ],
    ids=["a command starts", "a body closes its output"],
)
def test_a_new_daemon_has_not_heard_from_its_ioproxy(trio: Cluster, command: str) -> None:
    directory = trio.run(1, "mktemp", "-d", "-p", "/root").strip()
    command = command.format(gate="until [ -e go ]; do sleep 0.1; done")
    script = f"cd {directory}; {{ {command}\n}} | cat >out; touch ended"
    trio.run(1, "sh", "-c", 'setsid sh -c "$0" </dev/null >/dev/null 2>&1 &', script)

    def has(test: str) -> bool:
        return trio.try_run(3, "sh", "-c", f"cd {directory}; {test}").status == 0

    wait_until(lambda: has("test -s out"), "the script runs")
    ioproxy = find_ioproxy(trio, 1)
    pause = f"kill -STOP {ioproxy}; (sleep 6; kill -CONT {ioproxy}) <&- >&- 2>&- &"
    assert run_in_ramdisk(trio, 1, pause).status == 0
    kill_daemon(trio, 1)
    trio.run(3, "touch", f"{directory}/go")
    try:
        wait_until(lambda: has("test -e ended"), "the reader has seen the end of file")
    finally:
        trio.try_run(2, "pkill", "-fx", "sleep 1001")
    assert trio.run(3, "cat", f"{directory}/out") == "\nhello\n"


# Kills the bodies as soon as their home has asked for them.
KILL_WHEN_LISTED = """
cd /run/ssi/bodies
while grep -qs '^{"id":"[^}]*"home":1,' *; do sleep 0.1; done
until grep -qs '^{"id":"[^}]*"home":1,' *; do sleep 0.01; done
kill -9 $0
"""


def test_bodies_that_end_while_their_home_returns_leave_no_ghost(trio: Cluster) -> None:
    script = "for i in $(seq 30); do setsid onnode 2 sleep 1002 <&- >&- 2>&- & echo $!; done"
    pids = trio.run(1, "sh", "-c", script).split()
    wait_until(lambda: trio.try_run(2, "pgrep", "-cfx", "sleep 1002").out == "30\n", "all run")
    start = 'setsid sh -c "$0" "$1" </dev/null >/dev/null 2>&1 &'
    done = trio.try_run(2, "sh", "-c", start, KILL_WHEN_LISTED, " ".join(pids), ramdisk=True)
    assert done.status == 0, done
    trio.crash(1)
    trio.boot(1)
    left = f"cd /proc; ls -d {' '.join(pids)} 2>/dev/null"
    wait_until(lambda: not run_in_ramdisk(trio, 2, left).out, "the bodies have ended")
    wait_until(lambda: not run_in_ramdisk(trio, 1, left).out, "their ghosts have ended")
