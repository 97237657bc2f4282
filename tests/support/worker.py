# SPDX-License-Identifier: GPL-2.0-or-later
"""A program that works while it is moved, and says a line for each step."""

from __future__ import annotations

import contextlib
import subprocess
import threading
from collections.abc import Iterator

from ssi.testing import wait_until
from support.clusters import Cluster

NAME_ITSELF = 'echo $$; exec "$@"'


class Worker:
    """Runs a program on a node, and keeps the output."""

    def __init__(self, cluster: Cluster, node: int, *words: str) -> None:
        self.lines: list[str] = []
        self._process = cluster.ssi.person.start(
            [
                "ssi",
                "exec",
                "-c",
                str(cluster.number),
                str(node),
                "--",
                "bash",
                "-c",
                NAME_ITSELF,
                "worker",
                *words,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        assert self._process.stdout
        self.pid = self._process.stdout.readline().decode().strip()
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            self.lines.append(line.decode().rstrip("\r\n"))

    def give(self, data: bytes) -> None:
        """Write to the program's input."""
        assert self._process.stdin
        self._process.stdin.write(data)
        self._process.stdin.flush()

    def give_no_more(self) -> None:
        """Close the program's input."""
        assert self._process.stdin
        self._process.stdin.close()

    def go_on(self, steps: int = 2) -> None:
        """Wait until the program has printed the given number of further lines."""
        wanted = len(self.lines) + steps
        wait_until(lambda: len(self.lines) >= wanted, f"it goes on: {self.lines[-3:]}")

    def say(self, text: str) -> str:
        """Wait until a line begins so; return the first that does."""
        found: list[str] = []

        def is_said() -> bool:
            found[:] = [line for line in self.lines if line.startswith(text)]
            return bool(found)

        wait_until(is_said, f"{text!r} after {self.lines[-3:]}")
        return found[0]

    def end(self) -> list[str]:
        """Wait until the program has ended as expected; return all its output."""
        assert self._process.stderr
        said = self._process.stderr.read().decode()
        assert self._process.wait() == 0, said
        self._reader.join()
        return self.lines

    def close(self) -> None:
        """End the program if it still runs."""
        self._process.kill()
        self._process.wait()
        self._reader.join()
        for pipe in (self._process.stdin, self._process.stdout, self._process.stderr):
            assert pipe
            pipe.close()


@contextlib.contextmanager
def working(cluster: Cluster, node: int, *words: str) -> Iterator[Worker]:
    """Have a program work on a node."""
    worker = Worker(cluster, node, *words)
    try:
        yield worker
    finally:
        cluster.try_run(node, "kill", "-9", worker.pid)
        worker.close()
