# SPDX-License-Identifier: GPL-2.0-or-later
"""A process that moves sees what a process sees that stays; else the move or the call fails."""

import pytest

from ssi.host.paths import TOP
from support.clusters import run_in_ramdisk
from support.marks import slowly

pytestmark = pytest.mark.short


@pytest.mark.parametrize(
    "case",
    [
        "collected_stops",
        "shared_flock",
        "spliced_pipes",
        *slowly("pending_stops", "quick_stops", "full_connection", "closed_pair"),
        *slowly("alarms", "profiling_timer", "posix_timers", "left_writer"),
    ],
)
def test_the_output_is_that_of_one_node(trio, case):
    words = "timeout", "90", "python3", "-uc", (TOP / "tests/programs/travels.py").read_text(), case
    assert trio.run(1, *words, "2", "3", "1") == trio.run(1, *words)


def test_an_ofd_lock_of_another_nodes_file_is_refused(trio):
    script = "exec 9>/tmp/ofd; rm /tmp/ofd; onnode 2 flock --fcntl 9"
    assert "No locks available" in trio.try_run(1, "sh", "-c", script).err


def test_a_splice_from_another_nodes_pipe_is_refused_and_leaves_the_data(trio):
    program = """\
import errno, os, tempfile
with tempfile.TemporaryFile() as file:
    try:
        os.splice(0, file.fileno(), 100)
    except OSError as error:
        print(errno.errorcode[error.errno], input())
"""
    script = 'echo kept | onnode 2 python3 -c "$0"'
    assert trio.run(1, "sh", "-c", script, program) == "EINVAL kept\n"


def test_a_check_reports_an_empty_message(trio):
    script = """\
import os, socket, subprocess
pair = socket.socketpair(type=socket.SOCK_DGRAM)
pair[0].send(b"first"), pair[0].send(b"")
subprocess.run(["migrate", "--check", str(os.getpid())], stderr=1)
"""
    assert "unread empty message" in trio.python(1, script)


AWAITS = """\
import os, signal, subprocess
signal.pthread_sigmask(signal.SIG_BLOCK, range(40, 60))
child = subprocess.Popen(["sh", "-c", "read line; for n in $(seq 40 59); do kill -$n $PPID; done"])
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
print(os.getpid(), child.pid, flush=True)
child.wait()
print(len(signal.sigpending()))
"""


def test_a_childs_signals_arrive_before_its_end(trio):
    parent = trio.start(1, "python3", "-c", AWAITS)
    ghost, child = parent.stdout.readline().decode().split()
    run_in_ramdisk(trio, 1, f"kill -STOP {ghost}")
    parent.stdin.close()
    trio.node(1).wait_until("grep", "State:.Z", f"/proc/{child}/status")
    run_in_ramdisk(trio, 1, f"kill -CONT {ghost}")
    assert parent.stdout.read() == b"20\n"


CROWDED = """\
import os, subprocess, sys, threading
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
for _ in range(200):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
print(flush=True)
input()
subprocess.run(["migrate", "1", str(os.getpid())], stderr=1)
print(os.uname().nodename)
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["kernel.threads-max", "vm.max_map_count"])
def test_a_process_stays_away_from_a_home_without_room(trio, name):
    process = trio.start(1, "python3", "-c", CROWDED)
    process.stdout.readline()
    before = trio.run(1, "sysctl", "-n", name).strip()
    # After a busy test, the kernel keeps many idle workers for minutes.
    threads = int(run_in_ramdisk(trio, 1, "cat /proc/loadavg").out.split()[3].partition("/")[2])
    trio.run(1, "sysctl", f"{name}={threads + 50 if name == 'kernel.threads-max' else 400}")
    try:
        said = process.communicate(b"\n", timeout=120)[0].decode()
    finally:
        trio.run(1, "sysctl", f"{name}={before}")
    assert (process.returncode, name in said, said.split()[-1:]) == (0, True, ["node2"]), said


ALLOWS_NO_THREAD = """\
import pathlib, sys
limit = pathlib.Path("/proc/sys/kernel/threads-max")
before = limit.read_text()
limit.write_text("20")
print(flush=True)
sys.stdin.readline()
limit.write_text(before)
"""


@pytest.mark.slow
def test_a_target_that_can_start_no_thread_names_its_limit(trio):
    limiter = trio.start(2, "python3", "-c", ALLOWS_NO_THREAD)
    limiter.stdout.readline()
    try:
        said = trio.run(1, "sh", "-c", "migrate 2 $$ 2>&1; hostname")
    finally:
        limiter.communicate(b"\n", timeout=120)
    assert "kernel.threads-max on the target node is too low" in said
    assert said.endswith("node1\n")
    assert trio.run(1, "sh", "-c", "migrate 2 $$; hostname") == "node2\n"


FILLS = """\
import contextlib, os, socket, subprocess
server, ends = socket.create_server(("127.0.0.1", 0)), []
for _ in range(2):
    ends += socket.create_connection(server.getsockname()), server.accept()[0]
for end in ends:
    end.setsockopt(socket.SOL_SOCKET, 32, 1 << 20)  # SO_SNDBUFFORCE
    with contextlib.suppress(BlockingIOError):
        while end.send(bytes(65536), socket.MSG_DONTWAIT):
            pass
subprocess.run(["migrate", "2", str(os.getpid())], stderr=1)
print(os.uname().nodename)
"""


@pytest.mark.slow
def test_a_node_without_room_for_tcp_buffers_says_so(trio):
    before = trio.run(2, "sysctl", "-n", "net.ipv4.tcp_mem").strip()
    trio.run(2, "sysctl", "net.ipv4.tcp_mem=800 800 800")
    try:
        said = trio.python(1, FILLS)
    finally:
        trio.run(2, "sysctl", f"net.ipv4.tcp_mem={before}")
    assert said.endswith("(raise net.ipv4.tcp_mem there)\nnode1\n")
