# SPDX-License-Identifier: GPL-2.0-or-later
"""Families of a user that work until the file `go` exists, and then have a known output."""

from __future__ import annotations

import itertools
import shlex

from ssi.testing import wait_until

AS_USER = "setpriv", "--reuid=4242", "--regid=4242", "--clear-groups"
AWAIT = "touch ready; until [ -e go ]; do sleep 0.3; done"

PIPELINE = f"seq 100000 | cat | ({AWAIT}; awk '{{ sum += $1 }} END {{ print NR, sum / NR }}')"
LOCKED = f"exec 9>lock; flock 9; ({AWAIT}); flock -n lock true || echo locked"
# `c` and `d` need a token each, which lie in the jobserver's FIFO during the move.
MAKEFILE = f"""
all: b c d; @cat $^
a: ; @{AWAIT}
b c d: a; @echo $@ >$@; until [ -s b -a -s c -a -s d ]; do sleep 0.1; done
"""
POOL = """
import multiprocessing, os, time
def square(number):
    if number == 20:
        open("ready", "w").close()
    while number >= 20 and not os.path.exists("go"):
        time.sleep(0.1)
    return number * number
with multiprocessing.Pool(3) as pool:
    print(sum(pool.map(square, range(100), 1)))
"""
SHARING = """
import mmap, os, select, signal, socket, struct, time
memory, counter = mmap.mmap(-1, 4096), os.eventfd(0)
server = socket.create_server("socket", family=socket.AF_UNIX)
near, far = socket.socketpair()
near.send(b"unread")
if not (zombie := os.fork()):
    os._exit(5)
if not (child := os.fork()):
    os.kill(os.getpid(), signal.SIGSTOP)
    memory[:6] = far.recv(6)
    os.eventfd_write(counter, 7)
    server.accept()[0].send(b"served")
    os._exit(3)
os.waitpid(child, os.WUNTRACED)
os.waitid(os.P_PID, zombie, os.WEXITED | os.WNOWAIT)
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
assert not select.select([counter], [], [], 0)[0]
assert os.waitpid(child, os.WUNTRACED | os.WNOHANG) == (0, 0)
os.kill(child, signal.SIGCONT)
client = socket.socket(socket.AF_UNIX)
client.connect("socket")
user = struct.unpack("3i", client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[1]
print(client.recv(6).decode(), user, os.eventfd_read(counter), memory[:6].decode())
print(*(os.waitpid(pid, 0)[1] >> 8 for pid in (zombie, child)))
"""
# As `sudo` does, the process shares its connection to the syslog with a child.
LOGS = f"""
import os, socket, time
while not os.path.exists("/dev/log"):  # a node runs commands before its syslogd has started
    time.sleep(0.1)
log = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
log.connect("/dev/log")
if os.fork():
    os.wait()
else:
    os.system({AWAIT!r})
print(log.send(b"<14>job: goes on"), log.getpeername(), os.fstat(log.fileno()).st_uid)
"""
JOBS = {
    "syslog": (shlex.join(["python3", "-c", LOGS]), "16 /run/syslog 4242\n" * 2),
    "pipeline": (PIPELINE, "100000 50000.5\n"),
    "lock": (LOCKED, "locked\n"),
    "make": (f"echo {shlex.quote(MAKEFILE)} >Makefile; make -j3", "b\nc\nd\n"),
    "pool": (shlex.join(["python3", "-c", POOL]), "328350\n"),
    "sharing": (shlex.join(["python3", "-c", SHARING]), "served 4242 7 unread\n5 3\n"),
}
_numbers = itertools.count()


class Desk:
    """A new directory of the user."""

    def __init__(self, cluster, node):
        self.cluster, self.directory = cluster, f"/srv/job{next(_numbers)}"
        cluster.run(node, "install", "-d", "-o", "4242", self.directory)

    def try_run(self, node, script):
        place = "env", "-C", self.directory, f"HOME={self.directory}", "SHELL=/bin/bash"
        return self.cluster.try_run(node, *place, *AS_USER, "sh", "-c", script)

    def run(self, node, script):
        result = self.try_run(node, script)
        assert result.status == 0, result
        return result.out

    def detach(self, node, script, output="out"):
        return self.run(
            node, f"setsid sh -c {shlex.quote(script)} >{output} 2>&1 & echo $!"
        ).strip()


class Job(Desk):
    def __init__(self, cluster, node, script, expected=""):
        super().__init__(cluster, node)
        self.expected = expected
        self.pid = self.detach(node, f"{script}; echo status $?")
        wait_until(lambda: "ready" in self.run(node, "ls"), "the job is under way")

    def finish(self, node: int) -> None:
        self.run(node, "touch go")
        wait_until(lambda: "status" in self.run(node, "cat out"), "the job has ended")
        assert self.run(node, "cat out") == f"{self.expected}status 0\n"


class Tmux(Desk):
    """A session with an editor that has an unsaved line, and a shell with a job."""

    def __init__(self, cluster, node):
        super().__init__(cluster, node)
        self.run(node, "tmux -S socket new -d nano notes \\; neww")
        self.pid = self.run(node, "tmux -S socket display -p '#{pid}'").strip()
        self.type(node, 0, "", "GNU nano")
        self.type(node, 0, "before Enter", "before")
        self.type(
            node, 1, "\"sh -c 'echo run''s; while sleep 1; do echo; done >ticks'\" Enter", "runs"
        )

    def type(self, node, window, keys, shown):
        self.run(node, f"tmux -S socket send -t :{window} {keys or repr('')}")
        look = f"tmux -S socket capturep -pt :{window}"
        wait_until(lambda: shown in self.run(node, look), f"tmux shows {shown}")

    def finish(self, node: int) -> None:
        ticks = self.run(node, "cat ticks")
        wait_until(lambda: self.run(node, "cat ticks") != ticks, "the job goes on")
        self.type(node, 1, "C-z", "Stopped")
        self.type(node, 1, "'kill -9 %1; echo $((6 * 7))x >/dev/tty' Enter", "42x")
        # A real client, on a terminal of its own, saves the file and detaches.
        keys = r"printf 'after\023'; until [ -s notes ]; do sleep 0.1; done; printf '\002d'"
        shown = "until grep -qs before screen; do sleep 0.1; done"
        attach = "TERM=xterm script -qfc 'stty rows 24 cols 80; tmux -S socket attach -t :0' screen"
        assert "detached" in self.run(node, f"({shown}; {keys}) | {attach}")
        assert self.run(node, "cat notes; tmux -S socket kill-server") == "before\nafter\n"
