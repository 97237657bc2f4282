# SPDX-License-Identifier: GPL-2.0-or-later
"""Copies files between this host and a node's file system.

A caller that does not own the process gives a stream for `remarks`; see remote.Manner.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, TextIO

from ssi.common import filecopy
from ssi.common.errors import NodeLost
from ssi.common.filecopy import Copy, CopyError
from ssi.common.tools import OWN_PATH
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.client.clock import find_clock
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.requests import GetStatus
from ssi.host.cluster.spec import ClusterPlace

NAME = "ssi"
DATA = "/data"
OF_NODE = (
    DATA,
    "/dev",
    "/etc/hostname",
    "/proc",
    "/run",
    "/sys",
    "/var/log/cluster",
    "/var/log/syslog",
)
"""The paths that differ between the nodes of a single system image."""

Work = Callable[[Copy, IO[bytes]], None]
"""This host's end of a copy."""


def _remote(how: str, host: str, *paths: str) -> list[str]:
    """Return the command that runs the node's end of the copy."""
    text = Path(filecopy.__file__).read_text()
    # Search PATH, because the root disk of an older version has only the distribution's Python.
    return [
        "env",
        f"PATH={OWN_PATH}",
        "python3",
        "-IS",
        "-c",
        text,
        how,
        f"{NAME}: {host}",
        *paths,
    ]


def copy_in(
    place: ClusterPlace,
    node: int,
    sources: Sequence[str],
    target: str,
    *,
    recursive: bool,
    remarks: TextIO | None = None,
) -> int:
    """Copy `sources` of this host to `target` in the node; return an exit status."""

    def send(copy: Copy, stream: IO[bytes]) -> None:
        copy.send(sources, stream, recursive=recursive)

    how = "receive-several" if len(sources) > 1 else "receive"
    argv = _remote(how, place.read_names().name(node), target)
    return _copy(place, node, argv, send, remarks, inward=True)


def copy_out(
    place: ClusterPlace,
    node: int,
    sources: Sequence[str],
    target: str,
    *,
    recursive: bool,
    remarks: TextIO | None = None,
    timeout_s: float | None = None,
) -> int:
    """Copy `sources` of the node to `target` on this host; return an exit status."""
    several = len(sources) > 1
    asked = {filecopy.name_copy(source, filecopy.HOME) for source in sources}

    def receive(copy: Copy, stream: IO[bytes]) -> None:
        copy.receive(stream, target, several=several, asked=asked, recursive=recursive)

    how = "send-all" if recursive else "send"
    running = ask(place, GetStatus()).running if place.runtime.is_dir() else []
    if running and node not in running and place.read_kind().shares_root:
        node = _choose_reader(node, sources, running)
    argv = _remote(how, place.read_names().name(node), *sources)
    return _copy(
        place,
        node,
        argv,
        receive,
        remarks,
        inward=False,
        is_up=node in running,
        timeout_s=timeout_s,
    )


def _choose_reader(down: int, sources: Sequence[str], running: Sequence[int]) -> int:
    """Return the node that has the files of a node that is down in a single system image."""
    paths = [Path(os.path.normpath(Path(filecopy.HOME, source))) for source in sources]
    if all(path.is_relative_to(DATA) for path in paths):
        return down
    if any(
        path.is_relative_to(own) or Path(own).is_relative_to(path)
        for path in paths
        for own in OF_NODE
    ):
        raise NodeLost(
            f"node{down} is not up, and another node would have other files under these names",
            hint=f"copy {DATA} separately; the node's logs are in /cluster/node{down}/var/log",
        )
    return min(running)


def _run_local(work: Work, copy: Copy, fd: int, mode: str) -> None:
    try:
        with open(fd, mode, buffering=0) as stream:
            work(copy, stream)
    except BrokenPipeError:
        copy.failed = True  # the other end has reported why
    except (CopyError, OSError) as error:
        copy.fail(error)


@contextlib.contextmanager
def _piping(work: Work, copy: Copy, *, inward: bool, owns_process: bool) -> Iterator[int]:
    """Run this host's end in a thread; yields the pipe's end for the node's command."""
    theirs, ours = os.pipe() if inward else os.pipe()[::-1]
    arguments = work, copy, ours, "wb" if inward else "rb"
    local = threading.Thread(target=_run_local, args=arguments, daemon=True)
    local.start()
    try:
        yield theirs
    finally:
        os.close(theirs)
        try:
            local.join()
        except KeyboardInterrupt:
            if not owns_process:
                raise
            copy.failed = True


@contextlib.contextmanager
def _spooling(work: Work, copy: Copy, *, inward: bool) -> Iterator[int]:
    """Like `_piping`, but through a file, so that the speed of this end does not matter."""
    with tempfile.TemporaryFile(buffering=0) as file:
        if inward:
            _run_local(work, copy, os.dup(file.fileno()), "wb")
            file.seek(0)
        yield file.fileno()
        if not inward:
            file.seek(0)
            _run_local(work, copy, os.dup(file.fileno()), "rb")


def _copy(  # noqa: PLR0913
    place: ClusterPlace,
    node: int,
    argv: list[str],
    work: Work,
    remarks: TextIO | None,
    *,
    inward: bool,
    is_up: bool = True,
    timeout_s: float | None = None,
) -> int:
    """Run both ends of a copy."""
    if (clock := find_clock(place.control)).is_virtual:
        # The times and owners of the host's files would change the run.
        copy = Copy(NAME, remarks, clock.read_date_us() * 1000)
        carrying = _spooling(work, copy, inward=inward)
    else:
        copy = Copy(NAME, remarks)
        carrying = _piping(work, copy, inward=inward, owns_process=not remarks)
    with carrying as theirs:
        if is_up:
            streams = (theirs, 1, 2) if inward else (0, theirs, 2)
            manner = Manner(input=inward, streams=streams, remarks=remarks, timeout_s=timeout_s)
            status = run_command(place, node, argv, manner)
        else:
            from ssi.host.cluster.disks import reading  # noqa: PLC0415 - loads asyncio

            run = reading.run_beside_cluster if place.runtime.is_dir() else reading.run_in_stopped
            status = run(place, node, argv, theirs, remarks)
    return status or int(copy.failed)
