# SPDX-License-Identifier: GPL-2.0-or-later
"""Families move and are saved whole, and then need their old node no more."""

from __future__ import annotations

import shlex

import pytest

from ssi.testing import wait_until
from support.clusters import answers, run_in_ramdisk, set_fault
from support.jobs import AWAIT, JOBS, Desk, Job, Tmux
from support.relatives import spoil


def start(cluster, node, kind):
    return Tmux(cluster, node) if kind == "tmux" else Job(cluster, node, *JOBS[kind])


def where(job):
    return int(job.run(1, f"where_pid {job.pid}"))


@pytest.mark.short
@pytest.mark.parametrize("kind", [*JOBS, "tmux"])
def test_a_family_moves_on_and_home(trio, kind):
    job = start(trio, 2, kind)
    for node in 3, 1, 2:
        job.run(1, f"migrate --tree {node} {job.pid}")
        assert where(job) == node
    job.finish(1)


def test_a_tree_returns_while_init_reaps_the_ghost_of_a_grandchild(trio):
    # A PID disappears from /proc before the kernel frees it. One return in twenty met that moment.
    job = Desk(trio, 2)
    pid = job.detach(2, "sh -c 'touch ready; sleep 1000; :'; :")
    wait_until(lambda: "ready" in job.run(2, "ls"), "the tree has started")
    for _ in range(100):
        job.run(1, f"migrate --tree 3 {pid} && migrate --tree 2 {pid}")


def test_families_outlive_their_first_node_and_return_to_it(trio):
    jobs = [start(trio, 3, kind) for kind in [*JOBS, "tmux"]]
    for source, target in (3, 2), (2, 3):
        for job in jobs:
            job.run(1, f"migrate --tree {target} {job.pid}")
        trio.crash(source)
        trio.reset(1, 2, 3)
    for job in jobs:
        job.finish(1)


@pytest.mark.parametrize(
    "kind",
    [
        "pipeline",
        "make",
        "pool",
        "sharing",
        "syslog",
        pytest.param("tmux", marks=pytest.mark.short),
    ],
)
def test_a_saved_family_goes_on_at_another_node(trio, kind):
    job = start(trio, 2, kind)
    job.run(1, f"checkpoint --tree -k {job.pid} saved")
    job.detach(3, "restart saved", "errors")
    look = f"cat errors; where_pid {job.pid}"
    assert wait_until(lambda: job.try_run(1, look).out, "the restart has an end") == "3\n"
    job.finish(1)


WORKERS = """
import os, socket
server = socket.create_server(("", 7654))
os.fork(), os.fork()
open("ready", "w").close()
while True:
    with server.accept()[0] as client:
        client.sendall(client.recv(100))
"""
CLIENTS = """
import os, socket
while not os.path.exists("go"):
    with socket.create_connection(("127.0.0.1", 7654)) as line:
        line.sendall(word := os.urandom(8))
        assert line.recv(100) == word
    open("ready", "w").close()
"""


def test_forked_workers_move_under_load(trio):
    server = Job(trio, 2, shlex.join(["python3", "-c", WORKERS]))
    clients = Job(trio, 1, shlex.join(["python3", "-c", CLIENTS]))
    for node in 3, 2, 3:
        server.run(1, f"migrate --tree {node} {server.pid}")
        clients.run(1, "rm ready")
        wait_until(lambda: "ready" in clients.run(1, "ls"), "a client is served")
    clients.finish(1)
    server.run(1, f"kill -- -{server.pid}")


def test_a_busy_build_moves_in_mid_run(trio):
    rules = "all: $(shell seq 60); @cat $^ | wc -l\nMakefile: ;\n%: ; @seq $@ | sort >$@"
    build = f"echo {shlex.quote(rules)} >Makefile; until [ -e go ]; do make -Bj4; touch ready; done"
    job = Job(trio, 2, f"({build}) | uniq", "1830\n")
    for node in 3, 1, 2, 3, 2:
        job.run(1, f"migrate --tree {node} {job.pid}")
    job.finish(1)


FULL_TERMINALS = f"""
import contextlib, os, random, select, tty
def read_all(fd):
    data = b""
    while select.select([fd], [], [], 0)[0]:
        data += os.read(fd, 10000)
    return data
def fill(reader, writer, size):
    sent = b""
    for _ in range(3):
        with contextlib.suppress(BlockingIOError):
            while piece := os.urandom(size):
                sent += piece[: os.write(writer, piece)]
        select.select([reader], [], [], 0)
    return sent
unread = dict()
for seed in 1, 20, 49, 158:  # all but the first leave buffers for more than a new terminal holds
    ends = os.openpty()
    tty.setraw(ends[1])
    for reader, writer in ends, ends[::-1]:
        os.set_blocking(writer, False)
        chance = random.Random(seed)
        for _ in range(4):
            read_all(reader)
            sizes = chance.sample([1, 200, 256, 500, 1000, 1792, 3000], 2)
            unread[reader] = b"".join(fill(reader, writer, size) for size in sizes)
os.system({AWAIT!r})
print(sum(read_all(reader) == sent for reader, sent in unread.items()), "are whole")
"""


def test_full_terminals_lose_nothing(trio):
    job = Job(trio, 2, shlex.join(["python3", "-c", FULL_TERMINALS]), "8 are whole\n")
    job.run(1, f"checkpoint --tree {job.pid} saved && migrate --tree 3 {job.pid}")
    job.finish(1)


def test_a_refusal_names_the_outsider_and_the_object(trio):
    tmux = Tmux(trio, 2)
    terminal = tmux.run(2, "tmux -S socket display -p '#{pane_tty}'").strip()
    for script, what in (
        (f"exec sleep 1000 3>{terminal}", f"also has the terminal {terminal} open"),
        ("exec tmux -S socket wait-for never", "is the Unix socket socket, connected to"),
    ):
        outsider = tmux.detach(2, script)
        wait_until(lambda: tmux.try_run(1, f"migrate --check -t {tmux.pid}").status, "it shares")
        refusal = tmux.try_run(1, f"migrate --tree 3 {tmux.pid}").err
        assert what in refusal
        assert f"process {outsider}" in refusal
        tmux.run(2, f"kill -9 {outsider}")
    tmux.finish(2)


def test_a_restart_binds_no_other_socket_file(trio):
    job = start(trio, 2, "sharing")
    job.run(1, f"checkpoint --tree -k {job.pid} saved")
    bind = "import socket, sys; socket.socket(socket.AF_UNIX).bind(sys.argv[1])"
    trio.python(1, bind, f"{job.directory}/roots")
    result = job.try_run(1, "mv roots socket; restart saved")
    assert result.status == 1
    assert "socket has been replaced or removed" in result.err
    assert job.run(1, "stat -c %u socket") == "0\n"


def test_a_user_takes_no_process_of_root_along(trio):
    desk = Desk(trio, 2)
    parent = f"sleep 1000 & exec setpriv --reuid=4242 --regid=4242 --clear-groups sh -c '{AWAIT}'"
    detach = 'cd "$1"; setsid sh -c "$0" >/dev/null 2>&1 & echo $!'
    pid = trio.run(2, "sh", "-c", detach, parent, desk.directory).strip()
    wait_until(lambda: "ready" in desk.run(1, "ls"), "the parent is the user's")
    for command in f"migrate -t 3 {pid}", f"checkpoint -t {pid} saved":
        refusal = desk.try_run(1, command).err
        assert "its descendant" in refusal
        assert "belongs to another user" in refusal
    trio.run(2, "kill", "--", f"-{pid}")


@pytest.mark.parametrize(
    ("node", "fault"),
    [
        (2, "departure-dumped"),
        (2, "departure-committed"),
        (2, "departure-dumped criu"),
        (3, "arrival-restoring"),
        (3, "arrival-restoring criu"),
        (3, "arrival-ready"),
        (3, "arrival-ready node"),
        (2, "departure-ready node"),
    ],
)
def test_a_family_runs_once_after_a_fault(trio, node, fault):
    job = start(trio, 2, "sharing")
    set_fault(trio, node, fault)
    job.try_run(1, f"migrate --tree 3 {job.pid}")
    trio.reset(1, 2, 3)
    wait_until(lambda: answers(trio, node), "ssid is back")
    job.finish(1)
    for each in 2, 3:
        look = f"ls /run/ssi/proc/{job.pid}"
        wait_until(lambda each=each, look=look: job.try_run(each, look).status, "no copy is left")


def test_a_stopped_job_survives_the_second_move(trio):
    tmux = Tmux(trio, 2)
    tmux.run(1, f"migrate --tree 3 {tmux.pid}")
    ticks = len(tmux.run(1, "cat ticks"))
    wait_until(lambda: len(tmux.run(1, "cat ticks")) > ticks, "the job has a child of node 3")
    tmux.type(1, 1, "C-z", "Stopped")
    tmux.run(1, f"migrate --tree 1 {tmux.pid}")
    tmux.type(1, 1, "'clear; fg' Enter", "")
    tmux.finish(1)


def bind_then(kind, statement):
    program = f"""
import os, socket
server = socket.socket(socket.AF_UNIX, socket.{kind})
os.mkdir("sockets"), server.bind(os.path.abspath("sockets/mine"))
{statement}
os.system({AWAIT!r})
"""
    return shlex.join(["python3", "-c", program])


@pytest.mark.parametrize(
    ("kind", "statement", "reason"),
    [
        ("SOCK_STREAM", "server.listen(), os.rename('sockets', 'other')", "renamed"),
        ("SOCK_DGRAM", "", "datagrams"),
    ],
)
def test_a_server_that_could_not_go_on_is_not_killed(trio, kind, statement, reason):
    job = Job(trio, 2, bind_then(kind, statement))
    assert reason in job.try_run(1, f"checkpoint --tree -k {job.pid} saved").err
    job.finish(1)


def test_a_restart_makes_no_socket_in_a_directory_of_root(trio):
    desk = Desk(trio, 2)
    program = bind_then("SOCK_DGRAM", "open('ready', 'w').close(), server.recv(1)")
    pid = desk.detach(2, f"exec {program}")
    wait_until(lambda: "ready" in desk.run(2, "ls"), "the socket is bound")
    trio.run(2, "mkdir", f"{desk.directory}/roots")
    swap = "rm -r sockets && ln -s roots sockets"
    desk.try_run(2, f"checkpoint -k {pid} saved && {swap} && timeout 9 restart saved; kill {pid}")
    assert desk.run(2, "ls roots") == ""


def test_a_member_with_other_clocks_is_named(trio):
    job = Job(trio, 2, f"sleep 1000 & echo $! >child; {AWAIT}; kill $!")
    child = job.run(1, "cat child").strip()
    away_and_back = f"migrate 3 {child} && migrate 2 {child}"
    job.run(1, f"{away_and_back} && checkpoint --tree -k {job.pid} saved")
    # A restarted tree has its own clocks, and a member that moves alone gets a copy of them.
    job.detach(2, "restart saved", "errors")
    trio.node(2).wait_until("grep", "-qx", "sleep", f"/proc/{child}/comm")
    job.run(1, away_and_back)
    refusal = job.try_run(1, f"checkpoint --tree -k {job.pid} saved").err
    assert f"{child}: the process is in a different time namespace" in refusal
    job.finish(1)


COUNTER = """
import os, pathlib, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGRTMIN, signal.SIGRTMIN + 1])
pathlib.Path("pid").write_text(str(os.getpid()))
open("ready", "w").close()
count = 0
while signal.sigwait([signal.SIGRTMIN, signal.SIGRTMIN + 1]) == signal.SIGRTMIN:
    count += 1
print(count - int(open("sent").read()), "signals too many")
"""
SENDER = """
import os, pathlib, signal, time
pid, count = int(open("pid").read()), 0
while not os.path.exists("go"):
    os.kill(pid, signal.SIGRTMIN)
    count += 1
    open("sends", "w").close()
    time.sleep(0.05)
pathlib.Path("sent").write_text(str(count))
os.kill(pid, signal.SIGRTMIN + 1)
"""


def test_a_descendant_gets_each_signal_of_its_home_while_it_returns(trio):
    job = Job(trio, 2, shlex.join(["python3", "-c", COUNTER]), "0 signals too many\n")
    job.run(1, f"migrate --tree 3 {job.pid}")
    job.detach(2, shlex.join(["python3", "-c", SENDER]), "errors")
    wait_until(lambda: "sends" in job.run(1, "ls"), "signals are sent")
    spoil(trio, 2, "pagemap-*.img")
    assert job.try_run(1, f"migrate --tree 2 {job.pid}").status == 1
    job.run(1, f"migrate --tree 2 {job.pid}")
    assert job.run(1, "cat errors") == ""
    job.finish(1)


@pytest.mark.parametrize("point", ["arrival-called", "arrival-restored"])
def test_a_descendant_keeps_its_signals_and_its_pipe_if_ssid_dies_while_it_returns(trio, point):
    job = Desk(trio, 2)
    # Of the tree, only the descendant has the pipe.
    tree = f"echo $$ >first; {shlex.join(['python3', '-c', COUNTER])} & exec >/dev/null; wait"
    job.detach(2, f"setsid sh -c {shlex.quote(tree)} </dev/null | cat; echo end")
    wait_until(lambda: "ready" in job.run(2, "ls"), "the tree has started")
    job.run(1, "migrate --tree 3 $(cat first)")
    job.detach(2, shlex.join(["python3", "-c", SENDER]), "errors")
    wait_until(lambda: "sends" in job.run(1, "ls"), "signals are sent")
    set_fault(trio, 2, point)
    assert job.try_run(3, "migrate --tree 2 $(cat first)").status == 1
    wait_until(lambda: answers(trio, 2), "ssid is back")
    job.run(1, "touch go")
    wait_until(lambda: "end" in job.run(1, "cat out"), "the tree has ended")
    assert job.run(1, "cat errors out") == "0 signals too many\nend\n"


LISTENER = """
import socket
server = socket.create_server("socket", family=socket.AF_UNIX)
open("ready", "w").close()
for _ in range(3):
    server.accept()[0].send(b"served")
"""
LATE_CLIENT = """
import os, socket, sys, time
print("waits", flush=True)
while not os.path.exists("connect"):
    time.sleep(0.1)
client = socket.socket(socket.AF_UNIX)
print("connects", flush=True)
client.connect("socket")
print(client.recv(6).decode())
"""
JOBSERVER = """
import os, time
os.mkfifo("GMfifo1")
pipe = os.open("GMfifo1", os.O_RDWR)
open("ready", "w").close()
for _ in range(3):
    os.read(pipe, 1)
open("got", "w").close()
"""
LATE_WRITER = """
import os, time
print("waits", flush=True)
while not os.path.exists("connect"):
    time.sleep(0.1)
print("connects", flush=True)
os.write(os.open("GMfifo1", os.O_RDWR), b"+")
while not os.path.exists("got"):
    time.sleep(0.1)
print("served")
"""


@pytest.mark.parametrize(
    ("server", "client"), [(LISTENER, LATE_CLIENT), (JOBSERVER, LATE_WRITER)], ids=["unix", "fifo"]
)
def test_clients_that_connect_late_in_a_move_are_served(trio, server, client):
    def wait_for(word):
        wait_until(lambda: job.run(1, "cat client?").count(word) == 3, f"each client {word}")

    job = Job(trio, 2, shlex.join(["python3", "-c", server]))
    for node in 1, 2, 3:
        job.detach(node, shlex.join(["python3", "-c", client]), f"client{node}")
    wait_for("waits")
    there, reached = f"/sysroot{job.directory}", "/run/ssi/public/fault.reached"
    script = f"""rm -f {reached}; (
        until [ -e {reached} ]; do sleep 0.1; done; touch {there}/connect
        until [ $(cat {there}/client? | grep -c connects) = 3 ]; do sleep 0.1; done
        sleep 0.5; echo >{reached}) </dev/null >/dev/null 2>&1 &"""
    run_in_ramdisk(trio, 3, script)
    set_fault(trio, 3, "arrival-ready wait")
    job.run(1, f"migrate --tree 3 {job.pid}")
    wait_for("served")
    job.finish(1)
