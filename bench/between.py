#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Operations on another node's objects, beside TCP between the same two nodes.

Calls are set against a round trip of 64 bytes, bytes against a file that `cat` writes into a
connection. The variants take turns.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.echo import ECHO, start_echo
from bench.setting import count_rounds, print_compared, print_row, running

from support.clusters import Cluster

CALLS = ("write", "read", "ioctl", "read a device", "semop", "msgsnd")
COPIES = (
    "onnode 2 cat big | wc -c", "cat big | onnode 2 wc -c", "a FIFO", "a Unix socket",
    "inside one node: cat big | wc -c",
)  # fmt: skip
COMMANDS = ("true", "onnode 2 true")

# Serves the other end of each object, on node 2.
HOME = """
import ctypes, os, signal, threading
libc = ctypes.CDLL(None, use_errno=True)
there = os.open("/root/between.there", os.O_RDWR)
back = os.open("/root/between.back", os.O_RDWR)
os.write(back, bytes(4096))
semaphores, queue = libc.semget(0x5577, 1, 0o1600), libc.msgget(0x5577, 0o1600)
signal.signal(signal.SIGTERM, lambda *_: None)

def receive():
    room = ctypes.create_string_buffer(64)
    while libc.msgrcv(queue, room, ctypes.c_size_t(8), ctypes.c_long(0), 0) >= 0:
        pass

threading.Thread(target=receive).start()
print("ready", flush=True)
signal.pause()
libc.semctl(semaphores, 0, 0, 0)
libc.msgctl(queue, 0, None)
"""

ASK = """
import array, ctypes, fcntl, json, os, struct, sys, time
times = int(sys.argv[1])
libc = ctypes.CDLL(None, use_errno=True)
there = os.open("/root/between.there", os.O_RDWR)
back = os.open("/root/between.back", os.O_RDWR)
device = os.open("/devfs/node2/zero", os.O_RDONLY)
semaphores, queue = libc.semget(0x5577, 1, 0), libc.msgget(0x5577, 0)
up, text = struct.pack("=Hhh", 0, 1, 0), struct.pack("=q", 1) + bytes(8)
room = array.array("i", [0])

def check(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

calls = {
    "write": lambda: os.write(there, b"x"),
    "read": lambda: os.read(back, 1),
    "ioctl": lambda: fcntl.ioctl(back, 0x541B, room),
    "read a device": lambda: os.read(device, 1),
    "semop": lambda: check(libc.semop(semaphores, up, 1)),
    "msgsnd": lambda: check(libc.msgsnd(queue, text, ctypes.c_size_t(8), 0)),
}
found = {}
for name, call in calls.items():
    took = []
    for _ in range(times):
        start = time.perf_counter()
        call()
        took.append(time.perf_counter() - start)
    found[name] = sorted(took)[times // 2]
print(json.dumps(found))
"""

SERVE = """
import os, socket
connection = socket.create_server(("192.168.50.2", 334))
local = socket.socket(socket.AF_UNIX)
if os.path.exists("/root/between.socket"):
    os.unlink("/root/between.socket")
local.bind("/root/between.socket")
local.listen()
print("ready", flush=True)
for listener in (connection, local):
    line, _ = listener.accept()
    while line.recv(1 << 20):
        pass
    line.sendall(b"x")
    line.close()
fifo = os.open("/root/between.fifo", os.O_RDONLY)
while os.read(fifo, 1 << 20):
    pass
"""

# A program writes the file into each object, as with a shell's redirection.
COPY = """
import json, os, socket, subprocess, sys, time
big, found = "/root/between.big", {}

def copy(name, words, target=None, line=None):
    start = time.perf_counter()
    subprocess.run(words, check=True, stdout=target or subprocess.DEVNULL)
    if line:
        line.shutdown(socket.SHUT_WR)
        line.recv(1)
    found[name] = os.path.getsize(big) / 1e6 / (time.perf_counter() - start)

for name, family, address in (
    ("TCP", socket.AF_INET, ("192.168.50.2", 334)),
    ("a Unix socket", socket.AF_UNIX, "/root/between.socket"),
):
    with socket.socket(family) as line:
        line.connect(address)
        copy(name, ["cat", big], line, line)
with open("/root/between.fifo", "wb") as fifo:
    copy("a FIFO", ["cat", big], fifo)
copy("onnode 2 cat big | wc -c", ["sh", "-c", f"onnode 2 cat {big} | wc -c"])
copy("cat big | onnode 2 wc -c", ["sh", "-c", f"cat {big} | onnode 2 wc -c"])
copy("inside one node: cat big | wc -c", ["sh", "-c", f"cat {big} | wc -c"])
print(json.dumps(found))
"""

RUN = """
import json, subprocess, sys, time
found = {}
for words in ("true", "onnode 2 true"):
    took = []
    for _ in range(int(sys.argv[1])):
        start = time.perf_counter()
        subprocess.run(words.split(), check=True, stdin=subprocess.DEVNULL)
        took.append(time.perf_counter() - start)
    found[words] = sorted(took)[len(took) // 2]
print(json.dumps(found))
"""


def measure(cluster: Cluster, times: int) -> dict[str, float]:
    """Return the figures of one round: seconds of calls and commands, MB/s of copies."""
    with cluster.start_python(2, HOME) as home:
        assert home.stdout
        home.stdout.readline()
        calls = json.loads(cluster.python(1, ASK, str(times)))
        cluster.run(2, "pkill", "-TERM", "-f", "signal.pause")
        home.wait()
    with cluster.start_python(2, SERVE) as server:
        assert server.stdout
        server.stdout.readline()
        copies = json.loads(cluster.python(1, COPY))
        server.wait()
    return {**calls, **copies, **json.loads(cluster.python(1, RUN, str(max(5, times // 4))))}


def main() -> int:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--times", type=int, default=200, help="calls of a kind in a round")
    parser.add_argument("--mib", type=int, default=64, help="the file that is copied")
    args = parser.parse_args()
    found: list[dict[str, float]] = []
    with running(2, "-m", "512") as cluster:
        cluster.run(
            1, "sh", "-c", "mkfifo /root/between.there /root/between.back /root/between.fifo"
        )
        cluster.run(1, "sh", "-c", f"head -c {args.mib << 20} /dev/urandom >/root/between.big")
        for node in (1, 2):
            cluster.run(node, "sh", "-c", "cat /root/between.big >/dev/null")
        server = start_echo(cluster)
        for _ in count_rounds(args.rounds):
            echo = float(cluster.python(1, ECHO, str(args.times))) / 1e9
            found.append({**measure(cluster, args.times), "echo": echo})
        server.kill()

    def show(names: tuple[str, ...], beside: str, scale: float) -> None:
        for name in names:
            theirs = [one[beside] for one in found]
            print_compared(name, [one[name] for one in found], theirs, scale)

    print_row("a call on an object of node 2, us", ["here", "TCP", "ratio"])
    show(CALLS, "echo", 1e6)
    print_row("bytes, MB/s", ["here", "TCP", "ratio"])
    show(COPIES, "TCP", 1)
    print_row("a command, ms", ["here", "true", "ratio"])
    show(COMMANDS, "true", 1e3)
    return 0


if __name__ == "__main__":
    sys.exit(main())
