# SPDX-License-Identifier: GPL-2.0-or-later
"""Programs of tests/programs, for nodes."""

from __future__ import annotations

import json
from pathlib import Path

from ssi.host.build import native
from ssi.host.paths import TOP
from support.clusters import Cluster


def install(cluster: Cluster, name: str, directory: Path) -> str:
    """Compile tests/programs/NAME.c, put it on the root, return its path there."""
    program = directory / name
    native.compile_program(TOP / f"tests/programs/{name}.c", program, ["-static"])
    path = f"/usr/local/bin/{name}"
    script = 'cat >"$0" && chmod 755 "$0"'
    cluster.run(1, "sh", "-c", script, path, given=program.read_bytes())
    return path


def list_missing_features(cluster: Cluster) -> set[str]:
    """Return the features that node 1 lacks."""
    rows = json.loads(cluster.run(1, "cluster", "features", "--json"))
    return {row["feature"] for row in rows if row["present"] == "no"}


def check_renumbered(cluster: Cluster, *, has_trees: bool = True) -> None:
    """Use the requests that have other numbers in an unversioned kernel."""
    program = (TOP / "tests/programs/renumbered.py").read_bytes()
    checks = ["queues", "sockets", "programs", "semaphores", *(["trees"] if has_trees else [])]
    script = 'cat >"$0" && python3 "$0" "$@"'
    names = (f"check_{name}" for name in checks)
    cluster.run(1, "sh", "-c", script, "/root/renumbered.py", *names, given=program)


def render_sleep(seconds: int = 1000, through: str = "") -> str:
    """Return a script that detaches `sleep`, and prints its PID when `through` has started it."""
    start = f"setsid {through} sleep {seconds} >/dev/null 2>&1 </dev/null &"
    return f"{start} until grep -qsx sleep /proc/$!/comm; do kill -0 $! || exit; done; echo $!"


# Has an obstacle until ssid has inspected the process twice: each inspection opens the program.
PASSING = """\
import ctypes, os, socket, sys, time
libc, IN_OPEN_AND_CLOSE = ctypes.CDLL(None), 0x30
events = libc.inotify_init()
libc.inotify_add_watch(events, sys.executable.encode(), IN_OPEN_AND_CLOSE)
with socket.create_server("", family=socket.AF_UNIX):
    print(os.getpid(), flush=True)
    os.close(1)
    for _ in range(4):
        os.read(events, 16)
os.close(events)
time.sleep(1000)
"""


def start_with_passing_obstacle(cluster: Cluster, node: int) -> str:
    """Return the PID of a process that can move from its third inspection on."""
    start = 'echo $(setsid python3 -c "$0" </dev/null 2>/dev/null &)'
    return cluster.run(node, "sh", "-c", start, PASSING).strip()
