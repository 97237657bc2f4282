# SPDX-License-Identifier: GPL-2.0-or-later
"""Monitors as a person has them: `top` on a screen, `ssi web` in Debian's Chromium."""

from __future__ import annotations

import contextlib
import re
import signal
import subprocess
from collections.abc import Iterator

import pexpect
import pyte
from playwright.sync_api import Browser, sync_playwright

from ssi.testing import wait_until
from support.clusters import Cluster
from support.terminal import Terminal
from support.tree import find_tool


class Display(Terminal):
    """A terminal of 80 by 24 whose screen a test reads."""

    def __init__(self, cluster: Cluster, *argv: str) -> None:
        super().__init__(cluster.ssi.person, *argv)
        self.pid = int(self._child.pid or 0)
        self.screen = pyte.Screen(80, 24)
        self._stream = pyte.ByteStream(self.screen)
        self.resize(24, 80)

    def resize(self, rows: int, columns: int) -> None:
        self.screen.resize(rows, columns)
        super().resize(rows, columns)

    def read(self) -> str:
        """Return the screen as it is now."""
        with contextlib.suppress(pexpect.TIMEOUT, pexpect.EOF):
            while True:
                self._stream.feed(self._child.read_nonblocking(65536, 0))
        return "\n".join(line.rstrip() for line in self.screen.display)

    def see(self, pattern: str) -> None:
        """Wait until the screen matches `pattern`."""
        try:
            wait_until(lambda: re.search(pattern, self.read(), re.MULTILINE), pattern)
        except TimeoutError as error:
            error.add_note(self.read())
            raise

    def select(self, words: str) -> None:
        """Filter the processes, so that the first one with these words is selected."""
        self.type(f"/{words}\r")
        self.see(rf"filter: {words}\)\n +\d+ ")


@contextlib.contextmanager
def serving_web(cluster: Cluster, *words: str) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """Run `ssi web`; yield its process and its address. The server may log no traceback."""
    server = cluster.ssi.person.start(
        ["ssi", "web", "-c", str(cluster.number), *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert server.stdout
    try:
        yield server, server.stdout.readline().decode().strip()
    finally:
        server.send_signal(signal.SIGINT)
        errors = server.communicate(timeout=30)[1].decode()
        assert "Traceback" not in errors, errors


@contextlib.contextmanager
def browsing() -> Iterator[Browser]:
    """Run a headless Chromium that reaches nothing but 127.0.0.1."""
    alone = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    path = find_tool("chromium", "chromium")
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=path, args=[*alone, "--disable-gpu"]) as browser,
    ):
        yield browser


def start_sleeper(cluster: Cluster, node: int, name: str = "sleep") -> str:
    """Start a process that has this name and waits; return its PID."""
    script = """setsid bash -c 'exec -a "$0" sleep 600' "$0" >/dev/null 2>&1 </dev/null & echo $!"""
    return cluster.run(node, "sh", "-c", script, name).strip()
