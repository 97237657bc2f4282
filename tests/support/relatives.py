# SPDX-License-Identifier: GPL-2.0-or-later
"""A process on node 1 with children, which it tells of (tests/programs/parent.py)."""

from __future__ import annotations

import subprocess

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import Cluster, set_fault

PROGRAM = (TOP / "tests/programs/parent.py").read_text()
REAL = (
    "SSI_PROC=local ps -eo pid=,comm=,stat=,ppid=,args= | "
    "awk '$1 > 32768 && $2 ~ /^(python3|onnode|criu)/ && !/ssi.node.main/'"
)
"""What of ours is on a node, by its kernel's own word."""

SPOIL = """\
rm -f /run/ssi/public/fault.reached
(until [ -e /run/ssi/public/fault.reached ]; do sleep 0.05; done
rm /run/ssi/arrivals/*/$0; echo >/run/ssi/public/fault.reached) </dev/null >/dev/null 2>&1 &
"""


class Parent:
    """The parent process, started on node 1."""

    def __init__(self, cluster: Cluster, program: str = PROGRAM) -> None:
        self._cluster = cluster
        words = ["exec", "-c", str(cluster.number), "1", "--", "python3", "-c", program]
        self.process = cluster.ssi.person.start(
            ["ssi", *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.pid, self.where = self.read()

    def read(self) -> list[str]:
        """Return the parent's next line of output."""
        assert self.process.stdout
        return str(self.process.stdout.readline(), "ascii").split()

    def ask(self, *words: object) -> list[str]:
        """Send the parent a request; return the answer."""
        assert self.process.stdin
        self.process.stdin.write((" ".join(map(str, words)) + "\n").encode())
        self.process.stdin.flush()
        *answer, self.where = self.read()
        return answer

    def fork(self) -> str:
        """Return the PID of a new child."""
        return self.ask("fork")[0]

    def wait(self, pid: str) -> int:
        """Make the parent wait for a child; return the status."""
        return int(self.ask("wait", pid)[0])

    def end(self) -> None:
        """End the parent."""
        self.process.kill()
        self.process.communicate()


def check_empty(cluster: Cluster) -> None:
    """Wait until nothing of ours is left on any node."""
    for node in (1, 2, 3):
        left = [""]

        def is_empty(node: int = node, left: list[str] = left) -> bool:
            left[0] = cluster.run(node, "sh", "-c", REAL)
            return not left[0]

        try:
            wait_until(is_empty, f"nothing left on node {node}")
        except TimeoutError as error:
            raise AssertionError(f"{error}: {left[0]}") from error


def move(cluster: Cluster, pid: str, *nodes: int) -> None:
    """Move a process from node to node."""
    for node in nodes:
        cluster.run(3, "migrate", str(node), pid)
        assert cluster.run(3, "where_pid", pid) == f"{node}\n"


def spoil(cluster: Cluster, node: int, images: str, point: str = "arrival-begun") -> None:
    """Have such images missing there in the next move, as if they were unreadable."""
    words = ("exec", "-c", str(cluster.number), "--ramdisk", str(node), "--", "sh", "-c", SPOIL)
    cluster.ssi(*words, images)
    set_fault(cluster, node, f"{point} wait")


def check_stays(
    cluster: Cluster,
    pid: str,
    node: int,
    images: str = "pagemap-*.img",
    said: str = "the process cannot return to its home node",
) -> None:
    """Have a move to a node fail, and the process stay."""
    before = cluster.run(3, "where_pid", pid)
    spoil(cluster, node, images)
    failed = cluster.try_run(3, "migrate", str(node), pid)
    assert failed.status == 1, failed
    assert said in failed.err
    assert cluster.run(3, "where_pid", pid) == before
