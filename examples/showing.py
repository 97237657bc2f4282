# SPDX-License-Identifier: GPL-2.0-or-later
"""Shared code of the examples: a cluster, commands that are shown, claims that are checked.

An example shows each command as a person would type it, with its real output, and always cleans up.
This module needs only Python's standard library, because a person starts an example by name.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
SSI = TOP / "bin/ssi"
PROGRAMS = "examples/programs"
"""What the examples run in the nodes, as seen from TOP."""

TIMEOUT_S = 180
ENDS_WITHIN_S = 30
SHOWN_LINES = 20
LAST_LINES = 4
"""Of what says more than SHOWN_LINES, these are shown."""

STARTED = re.compile(r"Cluster (\d+) has been started")

BOLD, DIM, GREEN, BOLD_CYAN = "1", "2", "32", "1;36"


class NotSo(Exception):
    """A claim is false."""


def _interrupt(*_: object) -> None:
    raise KeyboardInterrupt


def _end(process: subprocess.Popen[str]) -> str:
    """Let an interrupted command clean up after itself; return its output."""
    process.send_signal(signal.SIGINT)
    try:
        return process.communicate(timeout=ENDS_WITHIN_S)[0]
    except subprocess.TimeoutExpired:
        process.kill()
        return process.communicate()[0]


def _read_proxies() -> str:
    """Return how this machine gets its packages, as lines of an apt.conf."""
    words = ["apt-config", "dump"]
    settings = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return "".join(
        f"{line}\n" for line in settings.splitlines()
        if line.startswith(("Acquire::http::", "Acquire::https::")) and not line.endswith('"";')
    )  # fmt: skip


class Job:
    """A command that runs in the background until its input ends."""

    def __init__(self, command: str, process: subprocess.Popen[str]) -> None:
        self.command = command
        self.lines: list[str] = []
        """What it has said."""
        self._process = process
        self._has_ended = False
        self._heard = threading.Condition()
        self._listener = threading.Thread(target=self._listen)
        self._listener.start()

    def _listen(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            with self._heard:
                self.lines.append(line.rstrip("\n"))
                self._heard.notify()
        with self._heard:
            self._has_ended = True
            self._heard.notify()

    def wait_lines(self, count: int) -> None:
        """Wait until the job has printed the given number of lines in all."""
        with self._heard:
            self._heard.wait_for(lambda: self._has_ended or len(self.lines) >= count, TIMEOUT_S)
            if len(self.lines) < count:
                last = "\n".join(self.lines[-SHOWN_LINES:])
                raise NotSo(f"{self.command} goes on; it has said:\n{last}")

    def finish(self) -> int:
        """Close the job's input and wait for its end; return its status."""
        assert self._process.stdin
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.close()
        try:
            return self._process.wait(ENDS_WITHIN_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            return self._process.wait()
        finally:
            self._listener.join()


class Showing:
    """One run of an example, shown on standard output."""

    def __init__(self) -> None:
        self._number = ""
        """The cluster's, while there is one."""
        self._jobs: list[Job] = []
        self._begin = time.monotonic()
        self._has_colours = sys.stdout.isatty() and "NO_COLOR" not in os.environ
        # In tmux or under X, `ssi start` would open a window a node.
        self._environment = {k: v for k, v in os.environ.items() if k not in {"TMUX", "DISPLAY"}}

    @property
    def took_s(self) -> float:
        """The time that the example has taken so far."""
        return time.monotonic() - self._begin

    def say(self, text: str, style: str = "") -> None:
        """Show a line."""
        if style and self._has_colours:
            text = f"\x1b[{style}m{text}\x1b[0m"
        sys.stdout.write(f"{text}\n")
        sys.stdout.flush()

    def title(self, text: str) -> None:
        """Begin a part."""
        self.say(f"\n{text}", BOLD)

    def check(self, true: bool, claim: str) -> None:  # noqa: FBT001 - as assert has it
        """Show `claim`, which must be true."""
        if not true:
            raise NotSo(f"it is not so that {claim}")
        self.say(f"  ✓ {claim}", GREEN)

    def _show_output(self, lines: list[str]) -> None:
        if len(lines) > SHOWN_LINES:
            self.say(f"  … {len(lines) - LAST_LINES} lines, and then", DIM)
            lines = lines[-LAST_LINES:]
        for line in lines:
            self.say(f"  {line}")

    def _popen(self, *words: str, stdin: int) -> subprocess.Popen[str]:
        # With its own process group the command gets no Ctrl-C: the example ends it in order.
        return subprocess.Popen(
            [SSI, *words], env=self._environment, cwd=TOP, text=True, process_group=0,
            stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def _run(self, *words: str) -> tuple[int, str]:
        with self._popen(*words, stdin=subprocess.DEVNULL) as process:
            output = ""
            try:
                output, _ = process.communicate(timeout=TIMEOUT_S)
            except subprocess.TimeoutExpired as error:
                raise NotSo(f"ssi {words[0]} ends within {TIMEOUT_S} s") from error
            finally:
                if process.returncode is None:
                    output = _end(process)
                if started := STARTED.search(output):
                    self._number = started[1]
        return process.returncode, output

    def ssi(self, *words: str) -> str:
        """Show and run ``ssi WORDS``, which must succeed; return the output."""
        self.say(f"  $ ssi {shlex.join(words)}", BOLD_CYAN)
        begin = time.monotonic()
        status, output = self._run(*words)
        took_s = time.monotonic() - begin
        self._show_output(output.strip("\n").splitlines())
        self.say(f"  ({took_s:.1f} s)", DIM)
        if status != 0:
            raise NotSo(f"ssi {words[0]} has failed with status {status}")
        return output

    def node(self, node: int, *argv: str) -> str:
        """Run `argv` in a node."""
        return self.ssi("exec", "-c", self._number, str(node), "--", *argv)

    def begin(self, node: int, *argv: str) -> Job:
        """Run `argv` in a node, in the background."""
        words = "exec", "-c", self._number, str(node), "--", *argv
        command = f"ssi {shlex.join(words)}"
        self.say(f"  $ {command} &", BOLD_CYAN)
        self._jobs.append(Job(command, self._popen(*words, stdin=subprocess.PIPE)))
        return self._jobs[-1]

    def finish(self, job: Job) -> int:
        """End `job` and show its output; return its status."""
        self._jobs.remove(job)
        status = job.finish()
        self.say(f"  {job.command} has ended, and has said", DIM)
        self._show_output(job.lines)
        return status

    def copy(self, *words: str) -> None:
        """Copy files with ``ssi cp``."""
        self.ssi("cp", "-c", self._number, *words)

    def install(self, *packages: str) -> None:
        """Install Debian's packages for all nodes, from where this machine gets its own."""
        if proxies := _read_proxies():
            # The proxies go into a file: they may contain a password, which no command may show.
            with tempfile.TemporaryDirectory() as directory:
                file = Path(directory) / "99proxy"
                file.write_text(proxies)
                self.copy(str(file), "1:/etc/apt/apt.conf.d/")
        apt = "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq"
        # Keep the configuration files that an example has written before.
        options = "--yes", "--no-install-recommends", "--option", "Dpkg::Options::=--force-confold"
        self.node(1, *apt, "update")
        self.node(1, *apt, *options, "install", *packages)

    def crash(self, node: int) -> None:
        """Have a power failure hit `node`."""
        self.ssi("rm", self._number, str(node))

    def add(self, node: int) -> None:
        """Boot `node` again."""
        self.ssi("add", self._number, str(node))

    def members(self, node: int) -> list[int]:
        """Show the members as `node` sees them."""
        words = "exec", "-c", self._number, "--ramdisk", str(node), "--", "corosync-quorumtool"
        said = self.ssi(*words, "-l")
        return [int(number) for number in re.findall(r"^ +(\d+) +\d+ +node", said, re.MULTILINE)]

    def end(self) -> None:
        """Stop the cluster, and show that nothing is left of it."""
        self.title("The end")
        self.ssi("stop", self._number)
        self.ssi("clean", "--kept", self._number)
        _, left = self._run("ls", "--all", "--json")
        self.check(f'"id": {self._number},' not in left, "nothing is left behind")
        self._number = ""

    def clean_up(self) -> None:
        """Remove the cluster, if there is one; not to be interrupted."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        if self._number:
            self._run("stop", self._number, "--timeout", "5")
            self._run("clean", "--kept", self._number)
        for job in self._jobs:
            job.finish()

    @contextlib.contextmanager
    def cleaned_up(self) -> Iterator[None]:
        """Leave nothing behind, whatever happens."""
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, _interrupt)
        try:
            yield
        finally:
            self.clean_up()


def show(play: Callable[[Showing], None], name: str = "example") -> int:
    """Run the example `play`; return 1 when a claim is false."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # a terminal that knows no ✓
    showing = Showing()
    try:
        with showing.cleaned_up():
            play(showing)
    except NotSo as error:
        sys.stderr.write(f"\nThe {name} has failed: {error}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write(f"\nThe {name} was interrupted; it has cleaned up.\n")
        return 128 + signal.SIGINT
    return 0
