# SPDX-License-Identifier: GPL-2.0-or-later
"""The class Node: one node of a test's cluster."""

from __future__ import annotations

import dataclasses
import os
import posixpath
import subprocess
from collections.abc import Mapping
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Any

from ssi.common.nodes import parse_node
from ssi.host.cluster.client.clock import Clock
from ssi.host.cluster.client.job import (
    COMMAND_S,
    WAIT_S,
    Job,
    finish_job,
    render_tail,
    start_job,
)
from ssi.host.cluster.requests import Corrupt
from ssi.host.cluster.spec import ClusterPlace, require_kept, require_running
from ssi.testing.arguments import check_number, check_whole, refuse
from ssi.testing.connection import Connection
from ssi.testing.errors import check_status
from ssi.testing.waiting import poll

if TYPE_CHECKING:
    from ssi.host.cluster.client.forwarding import Target
    from ssi.testing.cluster import Cluster

Word = str | int | os.PathLike[str]


def _spell(word: Word) -> str:
    if not isinstance(word, str | int | os.PathLike):
        refuse("each word", "a string, a whole number or a path", word)
    return str(word) if isinstance(word, int) else os.fspath(word)


def _spell_local(path: Word) -> str:
    """Return a path of the host that `ssi cp` cannot mistake for a node's."""
    return os.path.join(".", _spell(path))  # noqa: PTH118


@dataclasses.dataclass(frozen=True, repr=False)
class Node:
    """One node of a Cluster, which may be up or down.

    Commands run as root by default, and see only the processes of this node.
    """

    cluster: Cluster
    """The cluster to which the node belongs."""
    number: int
    """The node's number, counted from 1."""

    def __repr__(self) -> str:
        return self.name

    @property
    def name(self) -> str:
        """The node's host name.

        In a single system image, connections to this name bypass network faults; use `address`.
        """
        return self.cluster._names.name(self.number)  # noqa: SLF001

    @property
    def address(self) -> str:
        """The node's IP address on the network in which faults are injected."""
        return self.cluster._kind.find_test_address(self.number)  # noqa: SLF001

    @property
    def is_up(self) -> bool:
        """Whether the node's kernel is running."""
        return self.number in self.cluster.status()

    @property
    def _clock(self) -> Clock:
        return self.cluster._timing.clock  # noqa: SLF001 - not public

    def _start(
        self, argv: tuple[Word, ...], env: Mapping[str, str] | None, cwd: Word, user: str | int
    ) -> Job:
        words = [*map(_spell, argv)]
        how = env, _spell(cwd), _spell(user), self.cluster._names  # noqa: SLF001 - not public
        return start_job(self.cluster.control, self.number, words, *how)

    def _fault(self, verb: str, *words: str) -> AbstractContextManager[None]:
        return self.cluster.fault(verb, *self.cluster._faults.spell(self.number), *words)  # noqa: SLF001

    def run(
        self,
        *argv: Word,
        check: bool = True,
        input: str | bytes = "",  # noqa: A002 - as in subprocess
        timeout: float | None = COMMAND_S,
        env: Mapping[str, str] | None = None,
        cwd: Word = ".",
        user: str | int = "",
        text: bool = True,
    ) -> subprocess.CompletedProcess[Any]:
        """Run a command without a shell, and wait for it to exit.

        `input` is the command's standard input, and `env` adds variables to its environment. With
        `user`, the command runs as that user and starts in that user's home directory. With
        `text=False`, the output is returned as bytes.

        Raises CommandFailed if `check` is true and the exit status is not 0, NodeLost if the node
        is lost, and subprocess.TimeoutExpired after `timeout` seconds.
        """
        __tracebackhide__ = True
        job = self._start(argv, env, cwd, user)
        try:
            done = finish_job(job, input, timeout=timeout, check=check)
        finally:
            self.cluster._history.add_command(job)  # noqa: SLF001 - not public
        if text:
            return done
        return subprocess.CompletedProcess(done.args, done.returncode, *job.binary_outputs)

    def spawn(
        self,
        *argv: Word,
        env: Mapping[str, str] | None = None,
        cwd: Word = ".",
        user: str | int = "",
    ) -> Job:
        """Start a command in the background, and return its Job.

        The arguments are those of `run`. The report of a failed test shows the job's last output.
        """
        self.cluster.jobs.append(job := self._start(argv, env, cwd, user))
        return job

    def wait_until(
        self, *argv: Word, timeout: float = WAIT_S, user: str | int = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run a command repeatedly until it succeeds, and return the result of that run.

        Raises TimeoutError, with the command's last output, after `timeout` seconds.
        """
        __tracebackhide__ = True
        until_s, tail = self.cluster.now() + timeout, ""

        def attempt() -> subprocess.CompletedProcess[str] | None:
            nonlocal tail
            left_s = max(1, until_s - self.cluster.now())
            done = self.run(*argv, check=False, timeout=left_s, user=user)
            tail = render_tail(done.stdout, done.stderr)
            return None if done.returncode else done

        try:
            return poll(self._clock, attempt, "", timeout)
        except (TimeoutError, subprocess.TimeoutExpired):
            command = " ".join(map(_spell, argv))
            raise TimeoutError(
                f"{self}: `{command}` still fails after {timeout:g} s{tail}"
            ) from None

    def wait_for_port(self, port: int, *, timeout: float = WAIT_S) -> None:
        """Wait until a program on this node listens on a TCP port, or raise TimeoutError."""
        __tracebackhide__ = True
        check_whole("port", port, 1, 65535)
        # A connect to localhost could reach another node's server.
        argv = "grep", "-q", f":{port:04X} 0*:0000 0A ", "/proc/self/net/tcp", "/proc/self/net/tcp6"
        what = f"{self} listens on port {port}"
        poll(self._clock, lambda: not self.run(*argv, check=False).returncode, what, timeout)

    def forward(self, port: int, *, via: Node | None = None, udp: bool = False) -> int:
        """Forward a free TCP port of the host's 127.0.0.1 to `port` of this node, and return it.

        The server sees a client on its own node, which network faults do not affect. With `via`,
        the connections come from that node instead, and suffer the faults between the two nodes.
        With `udp`, the port forwards datagrams.

        The forwarding lasts as long as the cluster. While a node or the server is down, connections
        are reset and datagrams are lost. A replay needs `connect` instead.
        """
        __tracebackhide__ = True
        return self.cluster._forward(self._find_server(port, via, udp=bool(udp)))  # noqa: SLF001

    def connect(
        self, port: int, *, via: Node | None = None, timeout: float | None = WAIT_S
    ) -> Connection:
        """Open a TCP connection to `port` of this node. `via` is as for `forward`.

        The result has the most common methods of a socket, so it can be the `sock` of an
        `http.client.HTTPConnection`. Unlike `forward`, this method also works in a replay.
        """
        __tracebackhide__ = True
        return Connection(self.cluster.control, self._find_server(port, via).encode(), timeout)

    def _find_server(self, port: int, via: Node | None, *, udp: bool = False) -> Target:
        __tracebackhide__ = True
        from ssi.host.cluster.client.forwarding import Target  # noqa: PLC0415 - as in _copy

        if via is not None and not (isinstance(via, Node) and via.cluster is self.cluster):
            refuse("via", "a Node of the same cluster", via)
        port, address = check_whole("port", port, 1, 65535), self.address if via else ""
        return Target((via or self).number, port, address, udp)

    def copy_in(self, source: Word, target: Word) -> None:
        """Copy a file or a directory from the host into the node, as `cp -r` would."""
        self._copy(_spell_local(source), _spell(target) or ".", inward=True)

    def copy_out(self, source: Word, target: Word) -> None:
        """Copy a file or a directory from the node to the host, as `cp -r` would.

        The node may be down. The copy then has what has reached the node's disk.
        """
        self._copy(_spell(source) or ".", _spell_local(target), inward=False)

    def _copy(
        self, source: str, target: str, *, inward: bool, timeout_s: float | None = None
    ) -> None:
        from ssi.host.cluster.client import copying  # noqa: PLC0415 - each pytest loads this file

        copy = copying.copy_in if inward else partial(copying.copy_out, timeout_s=timeout_s)
        require = require_running if inward else require_kept
        with self.cluster._calling("cp") as remarks:  # noqa: SLF001 - not public
            node = parse_node(str(self.number))
            place = require(ClusterPlace(self.cluster.number))
            status = copy(place, node, [source], target, recursive=True, remarks=remarks)
        check_status("cp", status, remarks.getvalue())

    def crash(self) -> None:
        """Crash the node, as a power failure would. Its processes and unsynced writes are lost."""
        self.cluster.crash(self)

    def boot(self) -> None:
        """Boot the node with its existing data disk, and return when it is up."""
        self.cluster.boot(self)

    def paused(self) -> AbstractContextManager[None]:
        """Freeze the programs that are running on the node during the block.

        The node's kernel keeps running, and so do commands that you start during the block.
        """
        return self._fault("pause")

    def skewed(self, seconds: float) -> AbstractContextManager[None]:
        """Set the node's date ahead by `seconds` during the block, or back if negative."""
        seconds = check_number("seconds", seconds)
        return self._fault("skew", f"{seconds:+.3f}s")

    def drifting(self, percent: float) -> AbstractContextManager[None]:
        """Make the node's clocks run fast or slow during the block. `percent` is from -10 to 10."""
        percent = check_number("percent", percent)
        return self._fault("drift", f"{round(percent, 4):g}%")

    def tearing_disk(self, seed: int, *, tail: str | None = None) -> AbstractContextManager[None]:
        """Make a crash during the block keep, drop or tear each unsynced write to the data disk.

        `seed` determines what happens to each write. An unsynced append may be "lost", survive
        "whole" or "partial", or end in "zeros" or "garbage". `tail` chooses one of these results
        for all files; by default the seed chooses one for each file.
        """
        return self._fault("tear", str(check_whole("seed", seed)), *([tail] if tail else []))

    def full_disk(self, free: int = 0) -> AbstractContextManager[None]:
        """Leave only `free` bytes on the node's data disk during the block.

        Further writes fail with ENOSPC. Deleting a file frees its space.
        """
        return self._fault("fill", f"{check_whole('free', free, 0, 1 << 39) >> 10}K")

    def failing_fsync(self, path: Word = "/") -> AbstractContextManager[None]:
        """Make the next fsync of a file at or below `path` fail with EIO, once during the block.

        `path` may contain the wildcards of a shell. As after a real write error, the data of that
        call remains in the page cache, but never reaches the disk, and the next fsync succeeds.
        """
        return self._fault("fsync", posixpath.join("/root", _spell(path)))

    def corrupt(self, path: Word, offset: int, count: int = 1) -> None:
        """Invert `count` bytes of a file, starting at `offset`.

        The file's size and modification time do not change. A relative path starts at /root.
        """
        __tracebackhide__ = True
        where = check_whole("offset", offset), check_whole("count", count, 1, 1 << 20)
        name = posixpath.join("/root", _spell(path))
        self.cluster._ask(Corrupt(self.number, name, *where))  # noqa: SLF001
        self.cluster._faults.note("corrupt", [self.number], name, *where)  # noqa: SLF001

    def failing_disk(self) -> AbstractContextManager[None]:
        """Make each read and write of the node's data disk fail during the block."""
        return self._fault("disk", "fail")

    def slow_disk(self, seconds: float) -> AbstractContextManager[None]:
        """Delay each read and write of the node's data disk by `seconds` during the block."""
        seconds = check_number("seconds", seconds)
        return self._fault("disk", "slow", f"{seconds * 1000:.0f}ms")
