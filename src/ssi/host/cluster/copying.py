# SPDX-License-Identifier: GPL-2.0-or-later
"""Files between this host and the root that the nodes share."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO

from ssi.common import filecopy
from ssi.common.filecopy import Copy, CopyError
from ssi.host.cluster.remote import Manner, run_command
from ssi.host.cluster.spec import ClusterPlace

NAME = "ssi"


def _remote(how: str, node: int, *paths: str) -> list[str]:
    """Return the command that is the other end, in a node."""
    text = Path(filecopy.__file__).read_text()
    return ["python3", "-IS", "-c", text, how, f"{NAME}: node{node}", *paths]


class _Local(threading.Thread):
    """This host's end of a copy."""

    def __init__(self, fd: int, mode: str, work: Callable[[Copy, IO[bytes]], None]) -> None:
        super().__init__(daemon=True)
        self._fd, self._mode, self._work = fd, mode, work
        self._copy = Copy(NAME)

    def run(self) -> None:
        """Work until the stream ends."""
        try:
            with open(self._fd, self._mode, buffering=0) as stream:  # noqa: PTH123
                self._work(self._copy, stream)
        except BrokenPipeError:
            self._copy.failed = True  # the other end has reported why
        except (CopyError, OSError) as error:
            self._copy.failed = True
            filecopy.report(NAME, error)

    def finish(self) -> bool:
        """Wait for the end; return whether all went well."""
        self.join()
        return not self._copy.failed


def copy_in(
    place: ClusterPlace, node: int, sources: Sequence[str], target: str, *, recursive: bool
) -> int:
    """Copy `sources` of this host to `target` in the node; return an exit status."""
    reading, writing = os.pipe()
    local = _Local(
        writing, "wb", lambda copy, stream: copy.send(sources, stream, recursive=recursive)
    )
    how = "receive-several" if len(sources) > 1 else "receive"
    manner = Manner(streams=(reading, 1, 2))
    return _copy(place, node, _remote(how, node, target), manner, local, reading)


def copy_out(
    place: ClusterPlace, node: int, sources: Sequence[str], target: str, *, recursive: bool
) -> int:
    """Copy `sources` of the node to `target` on this host; return an exit status."""
    several = len(sources) > 1
    asked = {filecopy.name_copy(source, filecopy.HOME) for source in sources}

    def receive(copy: Copy, stream: IO[bytes]) -> None:
        copy.receive(stream, target, several=several, asked=asked, recursive=recursive)

    reading, writing = os.pipe()
    local = _Local(reading, "rb", receive)
    how = "send-all" if recursive else "send"
    manner = Manner(input=False, streams=(0, writing, 2))
    return _copy(place, node, _remote(how, node, *sources), manner, local, writing)


def _copy(
    place: ClusterPlace, node: int, argv: list[str], manner: Manner, local: _Local, end: int
) -> int:
    """Run both ends of a copy; `end` is the remote command's end of their pipe."""
    local.start()
    try:
        status = run_command(place, node, argv, manner)
    finally:
        os.close(end)
        with contextlib.suppress(KeyboardInterrupt):
            complete = local.finish()
    return status or int(not complete)
