# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a command in a node, while a thread collects its output."""

from __future__ import annotations

import contextlib
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from ssi.common import packets
from ssi.common.addresses import node_name
from ssi.common.errors import NodeLost, SsiError
from ssi.common.names import NodeNames
from ssi.common.packets import Kind
from ssi.common.tools import BIN
from ssi.host.cluster.client.asking import reach_running
from ssi.host.cluster.client.clock import find_clock
from ssi.host.cluster.client.execution import CommandEnd, Execution, encode_exec

TAIL_LINES = 30
WAIT_S = 60.0
COMMAND_S = 300.0
NOT_FOUND = 127


def render_tail(*outputs: str) -> str:
    """Return the last lines of each output, indented, each preceded by a newline."""
    lines = (line for output in outputs for line in output.splitlines()[-TAIL_LINES:])
    return "".join(f"\n    {line[:500]}" for line in lines)


class CommandFailed(subprocess.CalledProcessError):
    """A command exited with a status other than 0. The message shows its node and last output."""

    # Tracebacks print this name. The real path would fill pytest's summary line.
    __module__ = "ssi.testing"

    node = 0
    _host = ""

    def __str__(self) -> str:
        tail = render_tail(self.stdout, self.stderr)
        where = f"{self._host or node_name(self.node)}: " if self.node else ""
        if self.returncode == NOT_FOUND and " " in self.cmd[0]:
            tail += f'\nThe command is not run by a shell; write "sh", "-c", {self.cmd[0]!r:.200}'
        return f"{where}`{shlex.join(self.cmd):.200}` exited with status {self.returncode}{tail}"


class Job:
    """A command that runs in the background. `Node.spawn` returns this object.

    Any thread may call its methods.
    """

    def __init__(  # noqa: PLR0913
        self,
        control: Path,
        node: int,
        args: Sequence[str],
        *,
        prefix: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        ramdisk: bool = False,
        user: str = "",
        names: NodeNames = NodeNames(),  # noqa: B008 - immutable
    ) -> None:
        self.node = node
        """The number of the node on which the command runs."""
        self.args = list(args)
        """The command and its arguments."""
        self.returncode: int | None = None
        """The exit status: 128 + N after signal N, 69 if the node was lost, None while running."""
        self.error: SsiError | None = None
        """The error, such as NodeLost, if the command has no exit status of its own."""
        self._names = names
        self._clock = find_clock(control)
        self._times_us: tuple[int, int | None] = self._clock.read_date_us(), None
        self._outputs = {Kind.STDOUT: bytearray(), Kind.STDERR: bytearray()}
        self._execution = Execution(self._send)
        self._changed = self._clock.make_condition()
        if not args or any("\0" in word for word in (*prefix, *args)):
            raise ValueError("the command is empty, or contains a null character")
        request = encode_exec(
            node, [*prefix, *args], ramdisk=ramdisk, environment=environment, user=user
        )
        self._connection = reach_running(control)
        self._send(request)
        self._clock.start(self._follow)

    def __str__(self) -> str:
        return f"{self._names.name(self.node)}: {shlex.join(self.args):.200}"

    @property
    def stdout(self) -> str:
        """The standard output so far."""
        return self._outputs[Kind.STDOUT].decode(errors="replace")

    @property
    def stderr(self) -> str:
        """The standard error so far."""
        return self._outputs[Kind.STDERR].decode(errors="replace")

    @property
    def binary_outputs(self) -> tuple[bytes, bytes]:
        """The standard output and error so far, as bytes."""
        return bytes(self._outputs[Kind.STDOUT]), bytes(self._outputs[Kind.STDERR])

    def write(self, data: str | bytes, *, close: bool = False) -> None:
        """Write to the command's standard input without blocking. `close` then closes it."""
        with self._changed:
            self._execution.write(data.encode() if isinstance(data, str) else data, close=close)

    def poll(self) -> int | None:
        """Return the exit status, or None if the command is still running."""
        return self.returncode

    def wait(self, timeout: float | None = WAIT_S) -> int:
        """Wait for the command to exit and return its status, or raise TimeoutExpired."""
        with self._changed:
            self._changed.wait_for(lambda: self.returncode is not None, timeout)
        if self.returncode is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0, self.stdout, self.stderr)
        return self.returncode

    def wait_for_output(self, pattern: str, *, timeout: float = WAIT_S) -> re.Match[str]:
        """Wait until a regular expression matches the standard output or error.

        Returns the match. Raises TimeoutError after `timeout` seconds, and EOFError if the command
        exits without a match.
        """
        __tracebackhide__ = True

        def search() -> re.Match[str] | None:
            return re.search(pattern, self.stdout, re.M) or re.search(pattern, self.stderr, re.M)

        with self._changed:
            self._changed.wait_for(lambda: self.returncode is not None or search(), timeout)
        if found := search():
            return found
        tail = render_tail(self.stdout, self.stderr)
        if self.returncode is None:
            raise TimeoutError(f"{self} did not print {pattern!r} within {timeout:g} s{tail}")
        raise EOFError(
            f"{self} exited with status {self.returncode} before it printed {pattern!r}{tail}"
        )

    def send_signal(self, number: int) -> None:
        """Send a signal to the command's process group, unless the command has exited."""
        self._execution.send_signal(number)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)

    def hang_up(self) -> None:
        """Disconnect from the command. If it is still running, it receives SIGHUP."""
        with self._changed:
            if self.returncode is None:
                self._connection.shutdown(socket.SHUT_RDWR)

    def _send(self, data: bytes) -> None:
        with self._changed, contextlib.suppress(ConnectionError):  # the thread reports the loss
            if self.returncode is None:
                self._connection.sendall(data)

    def _receive(self) -> CommandEnd:
        """Collect the command's output until it exits."""
        while (ending := self._execution.ending) is None:
            received = self._connection.recv(packets.CHUNK)
            with self._changed:
                for event in self._execution.receive(received):
                    if not isinstance(event, str):
                        kind, data = event
                        self._outputs[kind] += data
                        self._changed.notify_all()
        return ending

    def _follow(self) -> None:
        try:
            status, why, _ = self._receive()
            if status is None:
                raise SsiError(why)
        except (SsiError, OSError) as error:
            self.error = error if isinstance(error, SsiError) else NodeLost(str(error))
            self.error.args = (self._names.rename(str(self.error)),)
            status, why = self.error.exit_status, str(self.error)
        with self._changed:
            self._connection.close()
            if why:
                self._outputs[Kind.STDERR] += f"ssi: {why}\n".encode(errors="replace")
            self._times_us = self._times_us[0], self._clock.read_date_us()
            self.returncode = status
            self._changed.notify_all()


def start_job(
    control: Path,
    node: int,
    argv: Sequence[str],
    env: Mapping[str, str] | None = None,
    cwd: str = ".",
    user: str = "",
    names: NodeNames = NodeNames(),  # noqa: B008 - immutable
) -> Job:
    """Start a command that sees only its node's processes. `env` adds variables."""
    prefix = [f"{BIN}/env", "-C", cwd, "--", *map("=".join, (env or {}).items())]
    return Job(
        control,
        node,
        argv,
        prefix=prefix if env or cwd != "." else (),
        environment={"SSI_PROC": "local"},
        user=user,
        names=names,
    )


def finish_job(
    job: Job, given: str | bytes = "", *, timeout: float | None = None, check: bool = True
) -> subprocess.CompletedProcess[str]:
    """Send a job all its input, and wait for it to exit; an error or the timeout kills it."""
    __tracebackhide__ = True
    try:
        job.write(given, close=True)
        status = job.wait(timeout)
    finally:
        job.kill()
        job.hang_up()
    if job.error:
        raise job.error.with_traceback(None)
    if check and status:
        failure = CommandFailed(status, job.args, job.stdout, job.stderr)
        failure.node, failure._host = job.node, job._names.name(job.node)  # noqa: SLF001
        raise failure
    return subprocess.CompletedProcess(job.args, status, job.stdout, job.stderr)
