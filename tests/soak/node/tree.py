# SPDX-License-Identifier: GPL-2.0-or-later
"""A tree of four processes that pass lines upwards through pipes: `tree.py MEGABYTES LINES`.

Each process prints its PID. In the end the top prints a digest of all lines and of its memory.
"""

from __future__ import annotations

import hashlib
import os
import sys
import time
from collections.abc import Callable, Iterable

SIZE = 4
STATUS = 7


def _start(work: Callable[[int], object]) -> tuple[int, int]:
    """Fork a child that writes to a pipe; return its PID and the pipe."""
    out, into = os.pipe()
    if pid := os.fork():
        os.close(into)
        return pid, out
    os.close(out)
    os.write(1, b"%d\n" % os.getpid())
    work(into)
    os._exit(STATUS)


def _read(pid: int, out: int) -> Iterable[bytes]:
    """Yield all that a child writes, and reap the child."""
    yield from iter(lambda: os.read(out, 4096), b"")
    if (status := os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])) != STATUS:
        sys.exit(f"child {pid} has ended with {status}")


def _count(lines: int, into: int) -> None:
    for number in range(lines):
        os.write(into, b"%d\n" % number)
        time.sleep(0.1)


def _relay(lines: int, into: int) -> None:
    for data in _read(*_start(lambda below: _count(lines, below))):
        os.write(into, data)


def _fill(megabytes: int) -> bytes:
    return bytes(range(251)) * (megabytes * 4177)


def _digest(memory: bytes, data: bytes) -> str:
    return (
        f"{len(data)} bytes, {hashlib.sha1(data).hexdigest()} {hashlib.sha1(memory).hexdigest()}\n"
    )


def predict(megabytes: int, lines: int) -> str:
    """Return the last line that a tree must print."""
    numbers = [*range(lines), *range(2 * lines)]
    return _digest(_fill(megabytes), b"".join(b"%d\n" % number for number in numbers))


def main(megabytes: int, lines: int) -> None:
    children = (
        _start(lambda into: _relay(lines, into)),
        _start(lambda into: _count(2 * lines, into)),
    )
    memory = _fill(megabytes)
    os.write(1, b"%d\n" % os.getpid())
    data = b"".join(data for child in children for data in _read(*child))
    os.write(1, _digest(memory, data).encode())


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
