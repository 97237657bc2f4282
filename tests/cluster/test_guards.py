# SPDX-License-Identifier: GPL-2.0-or-later
"""A lock file or a PID file keeps out a program's second copy on another node."""

from __future__ import annotations

import pytest

from support.clusters import Cluster, find_ioproxy

# Takes three kinds of locks. The first copy starts a second on node 2 while it holds them.
LOCKS = """\
import fcntl, os, struct, subprocess, sys
whole = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
kinds = {
    "flock": lambda fd: fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB),
    "lockf": lambda fd: fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB),
    "ofd": lambda fd: fcntl.fcntl(fd, fcntl.F_OFD_SETLK, whole),
}
for kind, take in kinds.items():
    try:
        take(os.open(f"{sys.argv[1]}/guard.{kind}", os.O_CREAT | os.O_RDWR))
        print("taken", flush=True)
    except BlockingIOError:
        print("refused", flush=True)
if sys.argv[2:]:
    subprocess.run(["onnode", "2", *sys.orig_argv[:-1]], check=True)
    for kind in kinds:
        os.unlink(f"{sys.argv[1]}/guard.{kind}")
"""


@pytest.mark.parametrize("directory", ["/run/lock", "/var/lock", "/tmp", "/dev/shm"])
def test_a_lock_holds_on_all_nodes(trio: Cluster, directory: str) -> None:
    said = trio.run(1, "python3", "-c", LOCKS, directory, "first")
    assert said.split() == ["taken"] * 3 + ["refused"] * 3


# Each new process of node 2 is looked up just after a lookup has refreshed this node's table.
JUST_STARTED = """\
import os, subprocess
forks = "while read -r _; do sleep 1000 & echo $!; read -r _; kill $!; done"
with subprocess.Popen(["onnode", "2", "sh", "-c", forks], bufsize=0, stdin=-1, stdout=-1) as there:
    for _ in range(10):
        there.stdin.write(b"\\n")
        print(os.path.exists(f"/proc/{int(there.stdout.readline())}/stat"))
        there.stdin.write(b"\\n")
"""


def test_a_process_that_has_just_started_is_in_proc(trio: Cluster) -> None:
    assert trio.python(1, JUST_STARTED).split() == ["True"] * 10


# The I/O proxy takes the held calls. A signal comes while the I/O proxy is stopped.
INTERRUPTED = """\
import ctypes, os, signal, subprocess, sys
porter, pid = map(int, sys.argv[1:])
libc = ctypes.CDLL(None, use_errno=True)
signal.signal(signal.SIGALRM, lambda *_: None)
os.kill(porter, signal.SIGSTOP)
wakes = subprocess.Popen(["sh", "-c", f"sleep 1; kill -CONT {porter}"])
signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
print(libc.kill(pid, 0), ctypes.get_errno())
signal.setitimer(signal.ITIMER_REAL, 0)
wakes.wait()
"""


def test_no_signal_interrupts_the_check_of_a_pid(trio: Cluster) -> None:
    """Many programs take any error of kill(PID, 0) but EPERM for a stale PID file."""
    pid = trio.run(2, "sh", "-c", "sleep 1000 >/dev/null 2>&1 & echo $!").strip()
    assert trio.python(1, INTERRUPTED, find_ioproxy(trio, 1), pid) == "0 0\n"
    trio.run(2, "kill", pid)
