# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that a test starts, and that end with it."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO


@contextlib.contextmanager
def running(
    argv: Sequence[str | Path],
    *,
    stdin: IO[bytes] | int | None = None,
    stdout: int | None = None,
    pass_fds: Sequence[int] = (),
    env: dict[str, str] | None = None,
) -> Iterator[subprocess.Popen[bytes]]:
    """Run `argv` until the block ends: a test that fails in it must not wait for the program."""
    with subprocess.Popen(argv, stdin=stdin, stdout=stdout, pass_fds=pass_fds, env=env) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def standing(
    stdin: IO[bytes] | None = None, pass_fds: Sequence[int] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Have a process that has loaded its libraries and is stopped, so that it maps nothing more."""
    with running(["sh", "-c", "kill -STOP $$"], stdin=stdin, pass_fds=pass_fds) as process:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOWAIT)
        yield process
