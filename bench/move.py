# SPDX-License-Identifier: GPL-2.0-or-later
"""Time migrations between two nodes, compared with CRIU alone and with a plain TCP copy.

For each size, the benchmark times `migrate` and the pause that the process sees. The baseline is
`criu dump` and `criu restore` on node 1, with the images in memory and a migration's options. Each
process also migrates with `migrate -w`, which copies all memory first; node 2's ssid logs that
transfer rate. At the end, the smallest process migrates while other processes keep the CPUs busy.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
from pathlib import Path

from bench.rows import is_for_table, report, say
from bench.setting import install, running
from ssi.node.migration.criu import criu
from ssi.node.process.files.processset import Scope
from ssi.node.userland.root import USERLAND
from support.clusters import Cluster

SIZES = (0, 10, 100)
NAMES = {0: "200 KB"}
PAGE = 4096
PROGRAM = "/usr/local/bin/bench-move"
COPIED_MIB = 100
BUSY = 10
SPIN = f"for _ in $(seq {BUSY}); do setsid -f sh -c 'while :; do :; done' <&- >&- 2>&-; done"
REST_S, REST_MIB = 1, 80
"""Between two moves, and for how much memory that has to follow one second more."""

START = """
import subprocess, sys, time
from pathlib import Path
told = Path(sys.argv[-1])
told.unlink(missing_ok=True)
nowhere = subprocess.DEVNULL
process = subprocess.Popen(
    sys.argv[1:], stdin=nowhere, stdout=nowhere, stderr=nowhere, start_new_session=True, cwd="/",
)
while not told.exists() or not told.read_text():
    time.sleep(0.01)
print(process.pid)
"""

# Prints the time of a move to node 2 and of a move home, with all memory at once and then without,
# and how long the process stood still.
MOVE = """
import json, os, signal, subprocess, sys, time
from pathlib import Path
pid, told, rest = int(sys.argv[1]), Path(sys.argv[2]), float(sys.argv[3])
def ask():
    known = told.read_text().count("\\n") if told.exists() else 0
    os.kill(pid, signal.SIGUSR1)
    deadline = time.monotonic() + 20
    while not told.exists() or told.read_text().count("\\n") == known:
        if time.monotonic() > deadline:
            raise SystemExit(f"{pid} does not answer")
        time.sleep(0.01)
    return float(told.read_text().split()[-1])
ask()
moves = []
for words in ["-w", "2"], ["-w", "1"], ["2"], ["1"]:
    start = time.perf_counter()
    subprocess.run(["migrate", *words, str(pid)], check=True)
    took = time.perf_counter() - start
    moves.append((took, ask()))
    time.sleep(rest)
print(json.dumps(moves))
"""

# In the ramdisk: there is no filter, which CRIU could not read.
BARE = """
import ctypes, json, os, shutil, subprocess, sys, time
pid, userland, program, environment, options = json.loads(sys.argv[1])
directory = "/run/bench"
shutil.rmtree(directory, ignore_errors=True)
os.mkdir(directory)
images = os.open(directory, os.O_RDONLY)
def run(space, *words):
    space = os.open(space, os.O_RDONLY)
    def enter():
        os.setns(space, 0)
        os.chdir("/")
    start = time.perf_counter()
    subprocess.run(
        [program, *words, "--images-dir", f"/proc/self/fd/{images}", *options], env=environment,
        check=True, pass_fds=[images], preexec_fn=enter, stderr=subprocess.DEVNULL,
    )
    took = time.perf_counter() - start
    os.close(space)
    return took
took = run(f"/proc/{pid}/ns/mnt", "dump", "--tree", str(pid), "--network-lock=skip")
# Its parent has to have seen its end, or its number is not free.
while os.path.exists(f"/proc/{pid}"):
    time.sleep(0.01)
took += run(userland, "restore", "--restore-detached", "--auto-dedup")
shutil.rmtree(directory)
print(took)
"""

# The receiver discards the data, or stores it in memory that has been used before.
RECEIVE = """
import socket, sys
server = socket.create_server(("192.168.50.2", 333))
print("ready", flush=True)
buffer, memory = bytearray(1 << 20), bytearray(b"x") * (int(sys.argv[1]) << 20)
while True:
    line, _ = server.accept()
    to = memoryview(buffer if line.recv(1) == b"-" else memory)
    line.send(b"+")
    at = 0
    while size := line.recv_into(to[at : at + (1 << 20)]):
        at = (at + size) % len(to)
    line.close()
"""

# The same piece again and again, or memory of that size.
SEND = """
import socket, sys, time
mib, word = int(sys.argv[1]), sys.argv[2].encode()
data = memoryview(bytearray(b"x") * ((1 if word == b"-" else mib) << 20))
line = socket.create_connection(("192.168.50.2", 333))
line.send(word)
line.recv(1)
start = time.perf_counter()
for _ in range((mib << 20) // len(data)):
    line.sendall(data)
line.shutdown(socket.SHUT_WR)
line.recv(1)
print(time.perf_counter() - start)
"""

MOVES = ("`migrate -w`", "`migrate -w` home", "`migrate`", "`migrate` home")

Figures = dict[str, list[float]]


def in_ramdisk(cluster: Cluster, script: str, argument: object) -> str:
    """Run Python in node 1's ramdisk; return the output."""
    words = ["exec", "-c", str(cluster.number), "--ramdisk", "1", "--", "python3", "-c", script]
    return cluster.ssi(*words, json.dumps(argument))


def start(cluster: Cluster, mib: int, name: str) -> tuple[int, str]:
    """Start the program on node 1; return its PID and its report file."""
    told = f"/var/tmp/{name}-{mib}"
    return int(cluster.python(1, START, PROGRAM, str(mib), told)), told


def measure_bare(cluster: Cluster, pid: int, scope: Scope = Scope.PROCESS) -> float:
    """Dump and restore a process on node 1; return how long CRIU took."""
    options = [word for word in criu.COMMON if word not in {"--libdir", criu.DIRECTORY}]
    environment = criu.environment("", scope)
    del environment[criu.VARIABLE]
    words = [pid, os.fspath(USERLAND), criu.PROGRAM, environment, options]
    return float(in_ramdisk(cluster, BARE, words))


def read_rates(cluster: Cluster) -> tuple[float, float]:
    """Return how fast the last pages came that went to node 2, in bytes a second.

    One rate counts from the first page on; the other includes the time the dump takes to read.
    """
    said = cluster.ssi("logs", "-c", str(cluster.number), "-n", "400", "2")
    found = re.findall(r"(\d+) pages in ([\d.]+) s, the first after ([\d.]+) s", said)
    pages, took, read = map(float, found[-1])
    size = pages * PAGE
    return size / (took - read), size / took


def run_round(cluster: Cluster, mib: int) -> Figures:
    """Measure one size once."""
    moved, told = start(cluster, mib, "moved")
    rest = str(REST_S + mib / REST_MIB)
    moves = dict(
        zip(MOVES, json.loads(cluster.python(1, MOVE, str(moved), told, rest)), strict=True)
    )
    sent, rate = read_rates(cluster)
    cluster.run(1, "kill", "-9", str(moved))
    bare, _ = start(cluster, mib, "bare")
    alone = measure_bare(cluster, bare)
    cluster.run(1, "kill", "-9", str(bare))
    figures = {
        **{name: [took] for name, (took, _) in moves.items()},
        **{f"{name}, frozen": [frozen] for name, (_, frozen) in moves.items()},
        "bare": [alone],
        "sent": [sent],
        "rate": [rate],
    }
    if mib >= COPIED_MIB:
        for name, word in ("stream", "-"), ("copy", "+"):
            seconds = float(cluster.python(1, SEND, str(COPIED_MIB), word))
            figures[name] = [COPIED_MIB * 2**20 / seconds]
    return figures


def measure_frozen(cluster: Cluster, nice: int) -> float:
    """Return the mean pause in four moves of a small process."""
    pid, told = start(cluster, 0, "moved")
    cluster.run(1, "renice", str(nice), str(pid))
    moves = json.loads(cluster.python(1, MOVE, str(pid), told, str(REST_S)))
    cluster.run(1, "kill", "-9", str(pid))
    return statistics.fmean(frozen for _, frozen in moves)


def compare_busy(cluster: Cluster, rounds: int) -> None:
    """Report the pauses beside busy processes, which run until the cluster ends."""
    idle = [measure_frozen(cluster, 0) for _ in range(rounds)]
    for node in 1, 2:
        cluster.run(node, "sh", "-c", SPIN)
    for nice in 0, 19:
        report(
            f"process at nice {nice}, {BUSY} busy processes per node: `migrate`, frozen",
            "ms",
            [measure_frozen(cluster, nice) for _ in range(rounds)],
            "idle nodes",
            idle,
        )


def show(mib: int, figures: Figures) -> None:
    """Report one size."""
    size = NAMES.get(mib, f"{mib} MB")
    for name in (f"{way}{what}" for way in MOVES for what in ("", ", frozen")):
        report(f"process of {size}: {name}", "ms", figures[name], "CRIU alone", figures["bare"])
    if mib < COPIED_MIB:
        return
    for ours, what in ("sent", "transfer rate"), ("rate", "rate from the start of the dump"):
        for theirs, baseline in ("copy", "TCP copy into memory"), ("stream", "TCP stream"):
            report(
                f"process of {size}: `migrate -w`, {what}",
                "MB/s",
                figures[ours],
                baseline,
                figures[theirs],
            )


def main() -> None:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--huge", action="store_true", help="also 1 GB: nodes of 3 GB")
    args = parser.parse_args()
    sizes: tuple[int, ...] = (*SIZES, 1024) if args.huge else SIZES
    if is_for_table():
        sizes = (0, COPIED_MIB)
    found: dict[int, Figures] = {mib: {} for mib in sizes}
    with running(2, "-m", "3072" if args.huge else "768") as cluster:
        install(cluster, Path(__file__).with_suffix(".c"), PROGRAM)
        receiver = cluster.start_python(2, RECEIVE, str(COPIED_MIB))
        assert receiver.stdout
        receiver.stdout.readline()
        # CRIU probes a kernel's features only at the first move.
        run_round(cluster, 0)
        for number in range(args.rounds):
            for mib in sizes:
                say(f"round {number + 1} of {args.rounds}, {mib} MB")
                for name, each in run_round(cluster, mib).items():
                    found[mib].setdefault(name, []).extend(each)
        receiver.kill()
        for mib in sizes:
            show(mib, found[mib])
        if not is_for_table():
            compare_busy(cluster, args.rounds)


if __name__ == "__main__":
    main()
