# SPDX-License-Identifier: GPL-2.0-or-later
"""One node of a cluster under test."""

from __future__ import annotations

import dataclasses
import os
import subprocess
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from ssi.common.addresses import address_for_tests, node_name
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.job import (
    COMMAND_S,
    WAIT_S,
    Job,
    finish_job,
    render_tail,
    start_job,
)
from ssi.host.cluster.spec import ClusterPlace, require_kept, require_running
from ssi.testing.errors import check_status
from ssi.testing.waiting import wait_until

if TYPE_CHECKING:
    from ssi.testing.cluster import Cluster

Word = str | int | os.PathLike[str]


def _spell(word: Word) -> str:
    return str(word) if isinstance(word, int) else os.fspath(word)


def _spell_local(path: Word) -> str:
    """Return a path of the host that `ssi cp` cannot take for a node's."""
    return os.path.join(".", _spell(path))  # noqa: PTH118


@dataclasses.dataclass(frozen=True, repr=False)
class Node:
    """A node, up or not. Its commands run as root, and see only this node's processes."""

    cluster: Cluster
    number: int

    def __repr__(self) -> str:
        return self.name

    @property
    def name(self) -> str:
        """The host name. It leads to the interconnect, where no fault of a test applies."""
        return node_name(self.number)

    @property
    def address(self) -> str:
        """The address on the test network, where partitions, losses and delays apply."""
        return address_for_tests(self.number)

    @property
    def is_up(self) -> bool:
        """Whether the node's kernel runs."""
        return self.number in self.cluster.status()

    def _start(self, argv: tuple[Word, ...], env: Mapping[str, str] | None, cwd: Word) -> Job:
        return start_job(self.cluster.control, self.number, [*map(_spell, argv)], env, _spell(cwd))

    def run(
        self,
        *argv: Word,
        check: bool = True,
        input: str | bytes = "",  # noqa: A002 - as in subprocess
        timeout: float | None = COMMAND_S,
        env: Mapping[str, str] | None = None,
        cwd: Word = ".",
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to its end, without a shell. `env` adds variables.

        Raises CommandFailed (a CalledProcessError) if `check` is set, NodeLost, or TimeoutExpired.
        """
        __tracebackhide__ = True
        job = self._start(argv, env, cwd)
        return finish_job(job, input, timeout=timeout, check=check)

    def spawn(self, *argv: Word, env: Mapping[str, str] | None = None, cwd: Word = ".") -> Job:
        """Start a command that runs beside the test; a failure's report has its last output."""
        self.cluster.jobs.append(job := self._start(argv, env, cwd))
        return job

    def wait_until(self, *argv: Word, timeout: float = WAIT_S) -> subprocess.CompletedProcess[str]:
        """Repeat a command until it succeeds; raises TimeoutError with the last output."""
        __tracebackhide__ = True
        until_s, tail = time.monotonic() + timeout, ""

        def attempt() -> subprocess.CompletedProcess[str] | None:
            nonlocal tail
            done = self.run(*argv, check=False, timeout=max(1, until_s - time.monotonic()))
            tail = render_tail(done.stdout, done.stderr)
            return None if done.returncode else done

        try:
            return wait_until(attempt, timeout=timeout)
        except (TimeoutError, subprocess.TimeoutExpired):
            command = " ".join(map(_spell, argv))
            raise TimeoutError(f"{self}: `{command}` fails after {timeout:g} s{tail}") from None

    def wait_for_port(self, port: int, *, timeout: float = WAIT_S) -> None:
        """Wait until a program of this very node listens on a TCP port; raises TimeoutError."""
        __tracebackhide__ = True
        # A connect to localhost could reach another node's server.
        argv = "grep", "-q", f":{port:04X} 0*:0000 0A ", "/proc/self/net/tcp", "/proc/self/net/tcp6"
        what = f"{self} listens on port {port}"
        wait_until(lambda: not self.run(*argv, check=False).returncode, what, timeout=timeout)

    def copy_in(self, source: Word, target: Word) -> None:
        """Copy a file or a directory of the host into the node, as `cp -r` would."""
        self._copy(_spell_local(source), _spell(target) or ".", inward=True)

    def copy_out(self, source: Word, target: Word) -> None:
        """Copy a file or a directory of the node to the host, as `cp -r` would."""
        self._copy(_spell(source) or ".", _spell_local(target), inward=False)

    def _copy(self, source: str, target: str, *, inward: bool) -> None:
        from ssi.host.cluster.client import copying  # noqa: PLC0415 - each pytest loads this file

        copy = copying.copy_in if inward else copying.copy_out
        require = require_running if inward else require_kept
        with self.cluster._calling("cp") as remarks:  # noqa: SLF001 - no part of the public API
            node = parse_node(str(self.number))
            place = require(ClusterPlace(self.cluster.number))
            status = copy(place, node, [source], target, recursive=True, remarks=remarks)
        check_status("cp", status, remarks.getvalue())

    def crash(self) -> None:
        """Cut the power: the node's processes, unsynced writes and faults are gone."""
        self.cluster.crash(self)

    def boot(self) -> None:
        """Boot the node, with its data disk as it was; return when it is up."""
        self.cluster.boot(self)

    def paused(self) -> AbstractContextManager[None]:
        """Freeze the node's running programs during the block. Its kernel and new commands run."""
        return self.cluster.fault("pause", str(self.number))

    def skewed(self, seconds: float) -> AbstractContextManager[None]:
        """Set the node's date ahead, or back, during the block."""
        return self.cluster.fault("skew", str(self.number), f"{seconds:+.3f}s")

    def failing_disk(self) -> AbstractContextManager[None]:
        """Let each read and write of the disk on /data fail during the block."""
        return self.cluster.fault("disk", str(self.number), "fail")

    def slow_disk(self, seconds: float) -> AbstractContextManager[None]:
        """Delay each read and write of the disk on /data during the block."""
        return self.cluster.fault("disk", str(self.number), "slow", f"{seconds * 1000:.0f}ms")
