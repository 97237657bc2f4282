# SPDX-License-Identifier: GPL-2.0-or-later
"""Workloads whose processes move, or are saved and restarted."""

from __future__ import annotations

import signal
import subprocess
import sys
import time

from soak.history import NODES
from soak.node import tree
from soak.node.commands import job, read_pids
from soak.node.places import END, RUNTIMES, SHARED
from soak.node.worker import Failed, Worker, Wrong, expect

SAVED = f"""\
import os, sys, time
secret = os.urandom(8).hex()
with open(sys.argv[1], "w", buffering=1) as file:
    print(secret, file=file)
    while not (os.path.exists(sys.argv[1] + ".go") or os.path.exists("{END}")):
        time.sleep(0.3)
    print(secret, os.uname().nodename, file=file)
sys.exit(7)
"""


def move_tree(worker: Worker) -> None:
    """Move a whole tree or random processes of it, while they write to each other and end."""
    # The memory of a process of 20 MB follows after the move.
    megabytes, lines = worker.random.choice([0, 0, 0, 20]), worker.random.randrange(20, 80)
    targets, is_whole = worker.choose_nodes(3), worker.random.random() < 0.4
    worker.step(f"python3 -m soak.node.tree {megabytes} {lines}")
    with job(sys.executable, "-m", tree.__name__, str(megabytes), str(lines)) as (top, _, out):
        pids = read_pids(out, tree.SIZE)
        worker.step(f"the tree is {pids}, its top {top.pid}")
        for node in targets:
            whom = f"-g {node} {top.pid}", *(f"{node} {pid}" for pid in pids * 2)
            worker.migrate(f"--tree {node} {top.pid}" if is_whole else worker.random.choice(whom))
            time.sleep(worker.random.uniform(0, 1))
        worker.step("wait for the tree")
        output = out.read().decode(errors="replace")
        if status := top.wait():
            raise Failed(f"status {status}: {output[-600:]}")
        expect(output, tree.predict(megabytes, lines), Wrong)


def move_runtime(worker: Worker) -> None:
    """Move a program of Python, Java or Node.js with its children while it works."""
    chosen = worker.random.choice(sorted(RUNTIMES.iterdir()))
    command, right = chosen.read_text().split("\n", 1)
    targets = worker.choose_nodes(2)
    worker.step(command)
    with job(*command.split()) as (program, _, out):
        for node in targets:
            time.sleep(worker.random.uniform(0.5, 2))
            worker.migrate(f"--tree {node} {program.pid}")
        worker.step(f"wait for {program.pid}")
        output = out.read().decode(errors="replace")
        if status := program.wait():
            raise Failed(f"status {status}: {output[-600:]}")
        expect(output, right, Wrong)


def checkpoint(worker: Worker) -> None:
    """Save a process, kill it, and restart it on a random node."""
    node, file = worker.random.choice(NODES), SHARED / f"saved.{worker.word().strip('<>')}"
    worker.step("start a process")
    file.touch()
    null = subprocess.DEVNULL
    with subprocess.Popen(
        [sys.executable, "-Sc", SAVED, file], stdin=null, stdout=null, stderr=null
    ) as process:
        try:
            while not (secret := file.read_text().strip()) and process.poll() is None:
                time.sleep(0.3)
            worker.run(f"checkpoint {process.pid} {file}.image")
        finally:
            process.kill()
    expect(process.returncode, -signal.SIGKILL)
    worker.run(f"touch {file}.go; s=0; onnode {node} restart {file}.image || s=$?; [ $s = 7 ]")
    # A node that stops moves its processes away.
    first, _, last = file.read_text().partition(" node")
    expect((first, last.strip().isdigit()), (f"{secret}\n{secret}", True), Wrong)
    worker.run(f"rm {file} {file}.go {file}.image")
