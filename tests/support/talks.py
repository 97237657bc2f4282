# SPDX-License-Identifier: GPL-2.0-or-later
"""A server and its clients that talk by TCP, and check each line (tests/programs/lines.py)."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import subprocess
from collections.abc import Iterator

from ssi.common.addresses import CLUSTER_ADDRESS, NETWORK6
from ssi.host.paths import TOP
from support.clusters import Cluster, Ssi, started

PROGRAM = "/root/lines.py"
ADDRESSES = (CLUSTER_ADDRESS, f"{NETWORK6}200")


@contextlib.contextmanager
def started_for_talks(ssi: Ssi, count: int) -> Iterator[Cluster]:
    """Run a cluster that has PROGRAM and ADDRESSES."""
    with started(ssi, count, *(f"--address={one}" for one in ADDRESSES)) as cluster:
        program = (TOP / "tests/programs/lines.py").read_bytes()
        cluster.run(1, "sh", "-c", f"cat >{PROGRAM}", given=program)
        yield cluster


def read_line(process: subprocess.Popen[bytes]) -> str:
    assert process.stdout
    return process.stdout.readline().decode().strip()


@dataclasses.dataclass
class Talk:
    """A client."""

    process: subprocess.Popen[bytes]
    pid: str

    def go_on(self) -> str:
        """Wait for one more answer; return the server's node, or the client's last words."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), b"?")
        return read_line(self.process)

    def end(self) -> tuple[int, list[str]]:
        """Return how many lines were answered, and by which nodes."""
        said, _ = self.process.communicate(b"\n", timeout=60)
        assert self.process.returncode == 0, said
        count, nodes, _ = said.decode().split()
        return int(count), nodes.split(",")


@contextlib.contextmanager
def serving(cluster: Cluster, node: int, port: int) -> Iterator[str]:
    """Yield the PID of a server."""
    with cluster.start(node, "python3", PROGRAM, "serve", str(port)) as process:
        pid = read_line(process)
        try:
            yield pid
        finally:
            cluster.run(1, "kill", pid)


def ask(cluster: Cluster, node: int, host: str, port: int) -> Talk:
    process = cluster.start(node, "python3", PROGRAM, "ask", host, str(port))
    return Talk(process, read_line(process))
