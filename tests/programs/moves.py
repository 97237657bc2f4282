# SPDX-License-Identifier: GPL-2.0-or-later
"""Moves children of its own about while something is killed in the midst of it; on node 1.

Each line of standard input is a case, as JSON: the source and the target, the point of the fault,
its node, and its kind. Each line of output is the outcome of a case: the node where the one process
runs by then, or "ended" and its status; or an error.

With "heavy" as argument a child has so much memory that the pages follow later; with "connected" a
child talks by TCP.

With a number and a seed as arguments the program makes that many moves, of several children at
once, and kills at random. Each line of output but the last is an error.
"""

import contextlib
import fcntl
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable

NODES = (1, 2, 3)
DEADLINE_S = 120.0
NOT_UP = 126
HEAVY_MIB = 24

COUNTS = """\
import fcntl, mmap, os, random, socket, sys, time
out = int(sys.argv[3]) and socket.create_connection(("127.0.0.1", int(sys.argv[3]))).detach() or 1
file = open(sys.argv[1], "a")
fcntl.flock(file, fcntl.LOCK_EX)
fcntl.lockf(file, fcntl.LOCK_EX)
memory = mmap.mmap(-1, max(int(sys.argv[2]), 1) << 20, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
pages = range(0, len(memory), 4096)
for page in pages:
    memory[page : page + 8] = (page + 1).to_bytes(8)
number = 0
while True:
    number += 1
    for page in random.choices(pages, k=20):
        assert memory[page : page + 8] == (page + 1).to_bytes(8), page
    os.write(out, b"%d %s\\n" % (number, os.uname().nodename.encode()))
    time.sleep(0.02)
"""

# Looks in the kernel's own /proc: is the process on this node, and is it held?
LOOK = (
    "[ $1 = all ] && [ -e /run/ssi/fault ] && exit 1; cd /run/ssi/proc/$0 2>/dev/null || exit 0; "
    'tr "\\0\\n" "  " <cmdline; echo; sed -n "s/^TracerPid:.//p" status'
)

# /run/ssi is read-only in the userland.
SET = (
    "mount -o remount,bind,rw /run/ssi && echo $0 >/run/ssi/fault.new && "
    "mv /run/ssi/fault.new /run/ssi/fault"
)


class Child:
    """COUNTS; each number must be the one behind the last, and its locks its own."""

    def __init__(self, mib: int = 0, *, connected: bool = False) -> None:
        server = socket.create_server(("127.0.0.1", 0)) if connected else None
        port = server.getsockname()[1] if server else 0
        file, self.path = tempfile.mkstemp(dir="/root", prefix="locked.")
        os.close(file)
        self.process = subprocess.Popen(
            [sys.executable, "-c", COUNTS, self.path, str(mib), str(port)],
            stdout=subprocess.PIPE,
            # A ghost says that its body's node was lost.
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self.pid = str(self.process.pid)
        self.last, self.node, self.wrong = 0, "", ""
        lines = self.process.stdout
        if server:
            with server:
                lines = server.accept()[0].makefile()
        assert lines
        self.reader = threading.Thread(target=self._read, args=[lines], daemon=True)
        self.reader.start()

    def _read(self, lines: Iterable[str]) -> None:
        with contextlib.suppress(ConnectionResetError):
            for line in lines:
                self._take(line)

    def _take(self, line: str) -> None:
        number, node = line.split()
        if int(number) != self.last + 1:
            self.wrong = self.wrong or f"{number} behind {self.last}"
        self.last, self.node = int(number), node

    def count_locks(self) -> int:
        """Return how many of the locks no other process can get."""
        count = 0
        with open(self.path, "a") as file:
            for lock in (fcntl.flock, fcntl.lockf):
                try:
                    lock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    count += 1
        return count


def look(pid: str, faults: str) -> list[int] | None:
    """Return the nodes where the process is and is not held; None if that is uncertain.

    If every fault has to happen, a pending fault also makes the answer uncertain.
    """
    looking = {
        node: subprocess.Popen(
            ["onnode", str(node), "sh", "-c", LOOK, pid, faults],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        for node in NODES
    }
    found = []
    for node, process in looking.items():
        lines = process.communicate()[0].splitlines()
        if process.returncode == NOT_UP:
            continue
        if process.returncode:
            return None
        if not lines:
            continue
        if len(lines) != 2 or lines[1] != "0":
            return None
        if not lines[0].startswith("onnode "):
            found.append(node)
    return found


def settle(child: Child, faults: str) -> str:
    """Wait until the child's fate is certain; return that fate."""
    deadline = time.monotonic() + DEADLINE_S
    found, said, locks = None, "", 0
    while time.monotonic() < deadline:
        ended = child.process.poll()
        before = child.last
        found = look(child.pid, faults)
        if ended is not None and found == [] and not child.count_locks():
            child.reader.join(DEADLINE_S)
            if child.reader.is_alive():
                return "nobody hears that it has ended"
            return f"ended {ended}"
        if ended is None and found is not None and len(found) == 1:
            time.sleep(0.1)
            said = subprocess.run(
                ["where_pid", child.pid], capture_output=True, text=True, check=False
            ).stdout
            if child.last > before and child.node == f"node{found[0]}" and said == f"{found[0]}\n":
                locks = child.count_locks()
                if locks == 2:
                    return child.wrong or f"node{found[0]}"
                # The child's node may have died just before.
    return f"not settled: {found}, {child.last} {child.node}, where_pid {said!r}, {locks} locks"


def move(child: Child, node: int) -> None:
    """Bring the child to a node, even if another move is under way."""
    for _ in range(50):
        done = subprocess.run(
            ["migrate", str(node), child.pid], capture_output=True, text=True, check=False
        )
        if not done.returncode:
            return
        time.sleep(0.2)
    raise AssertionError(f"{child.pid} does not move to node{node}")


def main(mib: int, *, connected: bool) -> None:
    child: Child | None = None
    for line in sys.stdin:
        case = json.loads(line)
        if child is None or child.process.poll() is not None:
            child = Child(mib, connected=connected)
            while not child.last:
                time.sleep(0.01)
        move(child, case["from"])
        subprocess.run(["onnode", str(case["where"]), "sh", "-c", SET, case["fault"]], check=True)
        done = subprocess.run(
            ["migrate", str(case["to"]), child.pid], capture_output=True, text=True, check=False
        )
        print(settle(child, "all"), f"({done.stderr.strip()})", flush=True)
    assert child
    child.process.kill()
    print("killed", child.process.wait(), flush=True)


CHILDREN = 5
POINTS = [
    f"{whose}-{point}"
    for whose, points in {
        "departure": "begun dumped sent ready committed followed done",
        "arrival": "begun called restoring restored ready ended",
    }.items()
    for point in points.split()
]

KILL_CRIU = (
    "sleep $0; for process in /run/ssi/proc/[0-9]*; do "
    '[ "$(cat $process/comm)" = criu ] && kill -9 ${process##*/}; done 2>/dev/null; true'
)


class Torment:
    """Moves left to chance."""

    def __init__(self, count: int, seed: int) -> None:
        self._left = count
        self._seed = seed
        self.moved, self.ended = 0, 0
        self._lock = threading.Lock()

    def _take(self) -> int:
        with self._lock:
            self._left -= 1
            return self._left

    def _harm(self, chance: random.Random) -> None:
        """Have something killed on some node, which may be down."""
        node = str(chance.choice(NODES))
        if chance.random() < 0.3:
            words = [KILL_CRIU, f"{chance.random() / 2:.2f}"]
        else:
            words = [SET, f"{chance.choice(POINTS)} {chance.choice(['', 'criu', 'cut'])}"]
        subprocess.run(["onnode", node, "sh", "-c", *words], stderr=subprocess.DEVNULL, check=False)

    def move_one(self, number: int) -> None:
        """Move one child about, until all moves are made."""
        chance = random.Random(self._seed * CHILDREN + number)
        child = Child()
        while self._take() >= 0:
            harming = threading.Thread(target=self._harm, args=[chance])
            if chance.random() < 0.5:
                harming.start()
            words = ["migrate", str(chance.choice(NODES)), child.pid]
            done = subprocess.run(words, capture_output=True, text=True, check=False)
            if harming.ident:
                harming.join()
            said = settle(child, "some")
            self.moved += not done.returncode
            if said in {"ended -9", "ended -5"}:  # SIGTRAP: CRIU was killed during a call inside
                self.ended += 1
                child = Child()
            elif said not in {f"node{node}" for node in NODES}:
                print(f"{child.pid}: {said}; {words}: {done.stderr}", flush=True)
        child.process.kill()
        child.process.wait()

    def run(self) -> None:
        """Move all children."""
        threads = [
            threading.Thread(target=self.move_one, args=[number]) for number in range(CHILDREN)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        print("killed -9", self.moved, self.ended, flush=True)


if sys.argv[2:]:
    Torment(int(sys.argv[1]), int(sys.argv[2])).run()
else:
    main(HEAVY_MIB if "heavy" in sys.argv else 0, connected="connected" in sys.argv)
