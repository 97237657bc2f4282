# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes move, and go on with their work."""

from __future__ import annotations

import errno
import itertools
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.common import uapi
from ssi.host.paths import TOP
from ssi.node.migration.criu import criu
from ssi.testing import wait_until
from support.clusters import Cluster, run_in_ramdisk, set_fault
from support.marks import slowly
from support.programs import install, render_sleep
from support.relatives import check_stays
from support.terminal import PASSWORD, Terminal, attached
from support.worker import working

OWN_CLUSTER = ("-m", "256")

PROMPT = r"root@node1:[^ ]*# "

# Says where it runs, then answers each line with its length and where it is by then.
ECHO = """\
import os, signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL)
print(os.getpid(), os.uname().nodename, flush=True)
for line in sys.stdin:
    print(len(line) - 1, os.uname().nodename, flush=True)
print("end", flush=True)
"""


@pytest.fixture(scope="module")
def trio(shared: Cluster) -> Cluster:
    """Three nodes; the password has been changed."""
    shared.run(1, "chpasswd", given=f"root:{PASSWORD}\n".encode())
    shared.run(1, "sh", "-c", "cat >/root/echo.py", given=ECHO.encode())
    return shared


@pytest.fixture(scope="module")
def shell(trio: Cluster) -> Iterator[Terminal]:
    """A root shell at the console of node 1."""
    with attached(trio, 1) as terminal:
        terminal.log_in()
        yield terminal


def test_a_job_of_a_shell(trio: Cluster, shell: Terminal) -> None:
    shell.type("python3 /root/echo.py\r")
    shell.expect(r"\d+ node1\r\n")
    pid = shell.found.split()[0]
    shell.type("abc\r")
    shell.expect("3 node1\r\n")
    trio.run(3, "migrate", "2", pid)
    assert trio.run(3, "where_pid", pid) == "2\n"
    shell.type("abcd\r")
    shell.expect("4 node2\r\n")
    shell.type("\x1a")
    shell.expect("Stopped")
    shell.expect(PROMPT)
    shell.type("fg\r")
    shell.expect("echo.py\r\n")
    shell.type("abcde\r")
    shell.expect("5 node2\r\n")
    shell.type("\x04")
    shell.expect("end\r\n")
    shell.expect(PROMPT)
    assert shell.run("echo $?") == "0\n"


@pytest.mark.short
def test_on_and_home(trio: Cluster, shell: Terminal) -> None:
    shell.type("python3 /root/echo.py\r")
    shell.expect(r"\d+ node1\r\n")
    pid = shell.found.split()[0]
    for node in (2, 3, 1, 3, 2, 1) * 2:
        trio.run(3, "migrate", str(node), pid)
        assert trio.run(3, "where_pid", pid) == f"{node}\n"
        shell.type("x" * node + "\r")
        shell.expect(f"{node} node{node}\r\n")
    shell.type("\x1a")
    shell.expect("Stopped")
    shell.expect(PROMPT)
    shell.type("fg\r")
    shell.expect("echo.py\r\n")
    shell.type("x\r")  # bash prints the command before the job has the terminal
    shell.expect("1 node1\r\n")
    shell.type("\x03")
    shell.expect(PROMPT)
    assert shell.run("echo $?") == "130\n"


@pytest.mark.parametrize("ways", [(2,), (2, 3), (2, 1), (2, 3, 1, 2)])
def test_what_comes_along(trio: Cluster, ways: tuple[int, ...]) -> None:
    program = (TOP / "tests/programs/resources.py").read_text()
    with trio.start_python(1, program) as process:
        assert process.stdout
        pid, ready = process.stdout.readline().decode().split()
        assert ready == "ready"
        try:
            for node in ways:
                trio.run(3, "migrate", str(node), pid)
        finally:
            trio.run(3, "kill", "-USR1", pid)
        said = process.stdout.read().decode().splitlines()
        assert [line for line in said if not line.endswith(" ok")] == [f"on node{ways[-1]}"]
        assert len(said) > 15


DELETED_FILE = """
import ctypes, os, signal, struct, sys, time
libc = ctypes.CDLL(None)
if len(sys.argv) == 1:
    fd = os.open("/root/deleted", os.O_CREAT | os.O_RDWR)
    os.unlink("/root/deleted")
    handle = ctypes.create_string_buffer(struct.pack("Ii", 16, 0), 24)
    assert not libc.name_to_handle_at(fd, b"", handle, ctypes.byref(ctypes.c_int()), 0x1000)
    print(os.getpid(), handle.raw[8:].hex(), flush=True)
    signal.pause()
root = os.open("/", os.O_RDONLY)
handle = struct.pack("Ii", 16, int(sys.argv[2])) + bytes.fromhex(sys.argv[1])
os.close(libc.open_by_handle_at(root, handle, os.O_RDONLY))
print(os.getpid(), flush=True)
while True:
    fd = libc.open_by_handle_at(root, handle, os.O_RDONLY)
    time.sleep(0.5)  # a move waits for the end of a try, but has no place in the lock's queue
    libc.close(fd)
"""


def test_a_deleted_file_moves_while_another_node_tries_to_free_it(trio: Cluster) -> None:
    """GFS2 tries that on each node that has closed the file, also some seconds after a move."""
    with trio.start_python(1, DELETED_FILE) as holder:
        pid, handle = holder.stdout.readline().decode().split()
        with trio.start_python(3, DELETED_FILE, handle, str(uapi.GFS2_UNLINKED_FH)) as closer:
            other = closer.stdout.readline().decode().split()
            moves = [trio.try_run(1, "migrate", node, pid).err for node in "21" * 2]
            trio.run(1, "kill", "-9", *other, pid)
    assert other
    assert moves == [""] * 4


def test_there_and_home_at_once(trio: Cluster) -> None:
    """CRIU's process there is not reaped yet, and must not keep the PID of a session's leader."""
    pid = trio.run(1, "sh", "-c", render_sleep()).strip()
    moves = " && ".join(f"migrate {node} {pid}" for node in (2, 1) * 4)
    assert trio.run(1, "sh", "-c", f"{moves} && where_pid {pid}") == "1\n"
    trio.run(2, "kill", pid)


def test_criu_is_loaded_without_what_it_does_not_use(trio: Cluster) -> None:
    loaded = trio.run(1, "env", "LD_TRACE_LOADED_OBJECTS=1", criu.PROGRAM)
    assert "libprotobuf-c" in loaded
    assert not [name for name in ("gnutls", "nettle", "nftables") if name in loaded]


CONFINED = "setpriv --no-new-privs --reuid=65534 --regid=65534 --clear-groups"


@pytest.mark.parametrize("options", [(), ("--tree",)])
def test_a_process_with_no_new_privs_comes_home(trio: Cluster, options: tuple[str]) -> None:
    pid = trio.run(1, "sh", "-c", render_sleep(through=CONFINED)).strip()
    rights = "grep", "-E", "^(Uid|Gid|Groups|Cap...|NoNewPrivs):", f"/proc/{pid}/status"
    wait_until(lambda: trio.run(1, "cat", f"/proc/{pid}/comm") == "sleep\n", "it sleeps")
    before = trio.run(1, *rights)
    assert "NoNewPrivs:\t1" in before
    for node in "2131":
        trio.run(3, "migrate", *options, node, pid)
        assert trio.run(2, "where_pid", pid) == f"{node}\n"
    assert trio.run(1, *rights) == before
    trio.run(2, "kill", pid)


ALLOW_ALL = """
import ctypes, os, struct, sys
rule = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))
assert not ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", 1, ctypes.addressof(rule)), 0, 0)
os.execv(sys.argv[1], sys.argv[1:])
"""


def test_no_new_privs_yields_only_to_a_marked_program_and_without_a_filter(trio: Cluster) -> None:
    def find_user(mode: str, *through: str) -> str:
        trio.run(1, "install", "-m", mode, "/usr/bin/id", "/srv/id")
        return trio.run(1, *CONFINED.split(), "env", *through, "/srv/id", "-u")

    try:
        assert find_user("4755") == "65534\n"
        assert find_user("5755") == "0\n"
        assert find_user("5755", "python3", "-c", ALLOW_ALL) == "65534\n"
    finally:
        trio.run(1, "rm", "/srv/id")


LOST_FIRST = """\
import ctypes, threading, time
threading.Thread(target=time.sleep, args=(1000,)).start()
ctypes.CDLL(None).syscall(60, 0)
"""
IN_VFORK = """\
import os
os.mkfifo("/root/nobody-writes")
os.posix_spawn("/bin/true", ["true"], {}, file_actions=[
    (os.POSIX_SPAWN_OPEN, 0, "/root/nobody-writes", os.O_RDONLY, 0)])
"""


@pytest.mark.parametrize(
    ("words", "state", "reason"),
    [
        (
            ["python3", "-c", LOST_FIRST],
            "Z",
            "its main thread has exited while other threads still run",
        ),
        (
            ["python3", "-c", IN_VFORK],
            "D",
            "the process is waiting for a child that it created with vfork (try again later)",
        ),
        (
            ["setpriv", "--bounding-set", "-setpcap", "sleep", "1000"],
            "S",
            "the process has dropped CAP_SETPCAP, so it could not return to its home node",
        ),
    ],
    ids=["thread", "vfork", "capability"],
)
def test_who_stays_is_told_why(trio: Cluster, words: list[str], state: str, reason: str) -> None:
    script = 'setsid "$@" >/dev/null 2>&1 </dev/null & echo $!'
    pid = trio.run(1, "sh", "-c", script, "sh", *words).strip()
    wait_until(
        lambda: f"\nState:\t{state}" in trio.run(1, "cat", f"/run/ssi/proc/{pid}/status"),
        f"it is in state {state}",
    )
    refused = trio.try_run(3, "migrate", "2", pid)
    assert refused.err == f"migrate: {pid}: {reason}\n"
    assert refused.status == 1
    trio.run(1, "sh", "-c", f"kill -9 {pid}; pkill -9 -P {pid}; rm -f /root/nobody-writes")


def test_a_caller_without_capabilities_does_not_get_its_command_home(trio: Cluster) -> None:
    """The ghost has dropped a capability that its body has: only the home knows that."""
    lost = "setsid setpriv --bounding-set -setpcap onnode 2 sleep 1000"
    pid = trio.run(1, "sh", "-c", f"{lost} >/dev/null 2>&1 </dev/null & echo $!").strip()
    wait_until(lambda: trio.run(3, "where_pid", pid) == "2\n", "it runs")
    refused = trio.try_run(3, "migrate", "1", pid)
    assert (
        "the process has dropped CAP_SETPCAP, so it cannot return to its home node" in refused.err
    )
    assert trio.run(3, "where_pid", pid) == "2\n"
    trio.run(1, "kill", pid)


@pytest.mark.short
def test_a_command_of_onnode_moves_with_its_files(trio: Cluster) -> None:
    """The files are open before the command begins."""
    script = (
        "echo word >/root/given; onnode 2 sh -c 'read x; sleep 1000; echo $x' "
        "</root/given >>/root/given 2>/dev/null & sleep 1; migrate 3 $! && migrate 1 $!; "
        "where_pid $!; pkill -P $!; wait $!; cat /root/given; rm /root/given"
    )
    assert trio.run(1, "bash", "-c", script).split() == ["1", "word", "word"]


def test_a_removed_directory_is_still_where_it_works(trio: Cluster) -> None:
    script = (
        "mkdir /root/gone; cd /root/gone; rmdir /root/gone; sleep 1000 & "
        "migrate 2 $! && jobs && migrate 1 $! && jobs; kill $!; wait $!; echo $?"
    )
    words = trio.run(1, "bash", "-c", script).split()
    assert [word for word in words if word in {"Running", "143"}] == ["Running", "Running", "143"]


# Has files open; prints their contents on request, and is in another directory by then.
RENAMED = """\
import os, signal, sys
os.makedirs("/root/renamed/directory")
files = {name: open(f"/root/renamed/{name}", "a+") for name in sys.argv[1:]}
for name, file in files.items():
    print(name, "before", file=file, flush=True)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print(os.getpid(), flush=True)
while signal.sigwait([signal.SIGUSR1]):
    for name, file in files.items():
        print("on", os.uname().nodename, file=file, flush=True)
        file.seek(0)
        print(*file.read().split(), flush=True)
    os.chdir("/root/renamed/directory")
"""
ELSEWHERE = """\
cd /root/renamed && rm removed && mv renamed renamed.1 && echo new >other && mv other replaced
"""


def test_what_it_has_open_is_removed_and_renamed_on_another_node(trio: Cluster) -> None:
    """A log may be rotated by any node."""
    names = ("removed", "renamed", "replaced", "kept")
    with trio.start_python(1, RENAMED, *names) as process:
        assert process.stdout
        pid = process.stdout.readline().decode().strip()
        trio.run(2, "sh", "-c", ELSEWHERE)
        assert trio.run(3, "migrate", "--check", pid) == f"{pid} can move\n"
        moved = []
        for node in (3, 2, 1):
            trio.run(3, "migrate", str(node), pid)
            moved.append(f"on node{node}")
            trio.run(3, "kill", "-USR1", pid)
            for name in names:
                said = process.stdout.readline().decode()
                assert said == f"{name} before {' '.join(moved)}\n"
        trio.run(2, "mv", "/root/renamed/directory", "/root/renamed/other")
        trio.run(3, "migrate", "3", pid)
        assert trio.run(3, "readlink", f"/proc/{pid}/cwd") == "/root/renamed/other\n"
        trio.run(3, "kill", pid)
    assert "on node3 on node2 on node1" in " ".join(
        trio.run(2, "cat", "/root/renamed/renamed.1").split()
    )
    assert trio.run(2, "cat", "/root/renamed/replaced") == "new\n"
    assert trio.run(2, "ls", "-A", "/root/renamed").split() == [
        "kept",
        "other",
        "renamed.1",
        "replaced",
    ]
    trio.run(2, "rm", "-r", "/root/renamed")


LOOK = "while [ -e /root/looking ]; do /bin/true; ls -l /proc >/dev/null; ps -ef >/dev/null; done"


@pytest.mark.slow
def test_everybody_looks_at_proc_meanwhile(trio: Cluster) -> None:
    """The daemon that is asked reports the processes that have just ended, started or moved."""
    trio.run(1, "touch", "/root/looking")
    pid = trio.run(1, "sh", "-c", render_sleep()).strip()
    call = f"import subprocess; subprocess.run({LOOK!r}, shell=True, check=True)"
    lookers = [trio.start_python(node, call) for node in (1, 1, 2, 2, 3)]
    for node in (2, 3, 1) * 3:
        trio.run(3, "migrate", str(node), pid)
        assert trio.run(2, "where_pid", pid) == f"{node}\n"
    trio.run(1, "rm", "/root/looking")
    for looker in lookers:
        assert looker.wait(60) == 0
    trio.run(2, "kill", pid)


WAIT_S = 8
LATE_S = 5
"""A wait may end this late on a machine that others use, or as late as a move has taken."""


def test_a_wait_ends_in_time_however_often_it_moves(trio: Cluster) -> None:
    program = (TOP / "tests/programs/waits.py").read_text()
    with trio.start_python(1, program, str(WAIT_S)) as process:
        assert process.stdout
        pid, ready = process.stdout.readline().decode().split()
        assert ready == "ready"
        nodes = itertools.cycle((2, 3, 1))
        times = [time.monotonic()]
        while trio.try_run(3, "migrate", str(next(nodes)), pid).status == 0:
            times.append(time.monotonic())
            assert len(times) < 10 * WAIT_S, "it waits for ever"
        waited = dict(line.split() for line in process.stdout.read().decode().splitlines())
    moves_s = [end - start for start, end in itertools.pairwise(times)]
    assert len(moves_s) > 1 or moves_s[0] > WAIT_S / 2
    assert len(waited) > 10
    late_s = max(LATE_S, *moves_s)
    wrong = {name: s for name, s in waited.items() if not -0.1 < float(s) - WAIT_S < late_s}
    assert not wrong


@pytest.mark.parametrize("event", ["failed move", "stop and move"])
def test_no_wait_ends_early(trio, event):
    program = (TOP / "tests/programs/waits.py").read_text()
    with trio.start(1, "python3", "-c", f"{program}sys.stdin.read()", str(WAIT_S)) as process:
        pid = process.stdout.readline().decode().split()[0]
        if event == "failed move":
            check_stays(trio, pid, 2, said="the process cannot be restored")
        else:
            script = "sleep 0.5; kill -STOP $0; sleep 0.2; kill -CONT $0; sleep 0.2; migrate 2 $0"
            trio.run(1, "sh", "-ec", script, pid)
        process.stdin.close()
        waited = dict(line.split() for line in process.stdout.read().decode().splitlines())
    early = {name for name, seconds in waited.items() if float(seconds) < WAIT_S - 0.1}
    # On one machine, too, a stop ends these calls.
    stopped = {"epoll_wait", "epoll_pwait2", "sigtimedwait", "semtimedop"}
    assert early <= (set() if event == "failed move" else stopped)
    assert len(waited) > 10


# Waits for a signal that comes while it is stopped or frozen.
INTERRUPTED = """\
import ctypes, os, signal, sys
libc = ctypes.CDLL(None, use_errno=True)
signal.signal(signal.SIGUSR1, lambda *_: print("heard", flush=True))
print(os.getpid(), flush=True)
wait = {"pause": libc.pause, "poll": lambda: libc.poll(None, 0, -1)}[sys.argv[1]]
print(wait(), ctypes.get_errno(), flush=True)
sys.stdin.read()
"""
SIGNALS_AT_FAULT = """
cd /run/ssi/public; rm -f fault.reached
(until [ -e fault.reached ]; do sleep 0.05; done
kill -USR1 {}; echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""


@pytest.mark.parametrize("stays", [False, True])
@pytest.mark.parametrize("call", ["pause", "poll"])
def test_a_signal_that_came_before_the_move_ends_a_wait(trio, call, stays):
    with trio.start(1, "python3", "-c", INTERRUPTED, call) as process:
        assert process.stdout
        pid = process.stdout.readline().decode().strip()
        wait_until(lambda: trio.run(1, "ps", "-o", "stat=", "-p", pid).startswith("S"), "it waits")
        if stays:
            assert run_in_ramdisk(trio, 1, SIGNALS_AT_FAULT.format(pid)).status == 0
            set_fault(trio, 1, "departure-dumped wait")
            check_stays(trio, pid, 2, said="the process cannot be restored")
        else:
            trio.run(1, "sh", "-c", 'kill -STOP "$0"; kill -USR1 "$0"; migrate 2 "$0"', pid)
            trio.run(3, "kill", "-CONT", pid)
        try:
            assert process.communicate(timeout=30)[0].decode() == f"heard\n-1 {errno.EINTR}\n"
        finally:
            trio.try_run(1, "kill", "-9", pid)


# Takes no signal from the beginning of its move until CRIU has interrupted it.
ABOUT_TO_STOP = """\
import ctypes, os, signal, time
SYS_CLONE, CLONE_VFORK = 56, 0x4000
signal.signal(signal.SIGUSR1, lambda *_: print("heard", flush=True))
print(pid := os.getpid(), flush=True)
while not os.path.exists("/run/ssi/fault.reached"):
    time.sleep(0.05)
if not ctypes.PyDLL(None).syscall(SYS_CLONE, CLONE_VFORK | signal.SIGCHLD, None, None, None, None):
    while "TracerPid:\\t0" in open(f"/run/ssi/proc/{pid}/status").read():
        time.sleep(0.05)
    os._exit(0)
print("went on")
"""
STOP_AT_FAULT = """
cd /run/ssi/public
(until grep -q '^56 ' /proc/{0}/syscall; do sleep 0.05; done
kill -STOP {0}; kill -USR1 {0}; echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""


def test_a_process_that_is_about_to_stop_keeps_its_other_signals(trio):
    run_in_ramdisk(trio, 1, "rm -f /run/ssi/public/fault.reached")
    with trio.start(1, "python3", "-c", ABOUT_TO_STOP) as process:
        assert process.stdout
        pid = process.stdout.readline().decode().strip()
        try:
            assert run_in_ramdisk(trio, 1, STOP_AT_FAULT.format(pid)).status == 0
            set_fault(trio, 1, "departure-begun wait")
            trio.run(1, "migrate", "2", pid)
            wait_until(lambda: trio.run(1, "ps", "-o", "s=", "-p", pid) == "T\n", "it is stopped")
            trio.run(3, "kill", "-CONT", pid)
            assert process.communicate(timeout=30)[0] == b"heard\nwent on\n"
        finally:
            trio.try_run(1, "kill", "-9", pid)


def test_a_stopped_process_that_stays_does_not_perform_its_call(trio):
    script = """
        exec 8>wanted; flock 8; flock wanted true 8>&- </dev/null >/dev/null 2>&1 &
        until grep -qs "^73 " /proc/$!/syscall; do sleep 0.1; done
        kill -STOP $!; until ps -o s= $! | grep -q T; do :; done; flock -u 8
        checkpoint $! saved; flock -n 8 && echo free; kill -9 $!; rm wanted saved
    """
    assert trio.run(1, "sh", "-c", script) == "free\n"


STOPPED_AWAY = """\
import os, signal, subprocess
child = subprocess.Popen(["sleep", "1000"])
child.send_signal(signal.SIGSTOP)
os.waitpid(child.pid, os.WUNTRACED)
subprocess.run(["migrate", "2", str(child.pid)], check=True)
print("moved", child.pid, flush=True)
print("ended", child.wait(), flush=True)
"""


@pytest.mark.parametrize("end", ["kill", *slowly("crash")])
def test_a_process_that_moved_while_stopped_ends_without_continuing(trio, end):
    """The ghost stops before it connects to ssid, so ssid must wake the ghost for the end."""
    with working(trio, 1, "python3", "-c", STOPPED_AWAY) as parent:
        pid = parent.say("moved").split()[1]
        if end == "kill":
            assert run_in_ramdisk(trio, 2, f"kill -9 {pid}").status == 0
        else:
            trio.crash(2)
        assert parent.say("ended") == "ended -9"
    trio.reset(1, 2, 3)


SERVER = """\
import os, socket
server, client = (socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in range(2))
server.bind("/root/server")
if (child := os.fork()) == 0:
    server.close()
    client.connect("/root/server")
    client.send(b"connected")
    os.read(0, 1)
    os._exit(0)
client.close()
server.recv(100)
print(os.getpid(), child, flush=True)
os.wait()
"""


def test_a_server_of_datagrams_with_clients_stays(trio: Cluster) -> None:
    script = 'rm -f /root/server; exec python3 -c "$0"'
    with working(trio, 1, "sh", "-c", script, SERVER) as worker:
        pid, child = worker.say("").split()
        refused = trio.try_run(3, "migrate", "2", pid)
        words = f"is the Unix socket /root/server, to which process {child} is connected"
        assert refused.err.endswith(f"{words} (close that connection first)\n")
        worker.give_no_more()
        worker.end()


# The client's socket has a name; each side has a proxy for the other side on its node.
SERVES = """\
import socket
server = socket.socket(socket.AF_UNIX)
server.bind("/root/streams")
server.listen()
print("ready", flush=True)
line, name = server.accept()
print("connected", name, flush=True)
line.recv(1)
"""
CONNECTS = """\
import socket
line = socket.socket(socket.AF_UNIX)
line.bind("/root/client")
line.connect("/root/streams")
print("connected", line.getpeername(), flush=True)
line.recv(1)
"""


def test_a_socket_that_leads_to_another_node_keeps_only_its_own_process(trio: Cluster) -> None:
    trio.run(1, "rm", "-f", "/root/streams", "/root/client")
    with working(trio, 2, "python3", "-c", SERVES) as server:
        server.say("ready")
        with working(trio, 1, "python3", "-c", CONNECTS) as client:
            assert client.say("connected") == "connected /root/streams"
            assert server.say("connected") == "connected /root/client"
            for node in (1, 2):
                pid = trio.run(node, "sh", "-c", render_sleep()).strip()
                trio.run(node, "migrate", "3", pid)
                trio.run(3, "kill", pid)
            refused = trio.try_run(3, "migrate", "3", client.pid)
            assert "a Unix socket connected through the name /root/client" in refused.err


def test_who_has_no_vdso_moves(trio: Cluster, tmp_path: Path) -> None:
    with working(trio, 1, install(trio, "bare", tmp_path)) as worker:
        pid = worker.say("")
        trio.run(3, "migrate", "2", pid)
        trio.run(3, "kill", "-USR1", pid)
        assert worker.end()[-1] == "node2"
