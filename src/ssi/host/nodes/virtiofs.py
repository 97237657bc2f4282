# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs the virtiofsd that serves one volume to one node."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import socket
import subprocess
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import IO

from ssi.host.probes import try_command, try_seccomp
from ssi.host.processes import end_group
from ssi.host.volume import Volume


@functools.cache
def _choose_sandbox() -> str:
    """Many containers forbid namespaces. virtiofsd does not follow links even without them."""
    return "none" if try_command("unshare", "-Urmnpf", "--mount-proc", "true") else "namespace"


@functools.cache
def _choose_filter() -> list[str]:
    """virtiofsd exits if it cannot install its seccomp filter."""
    return ["--seccomp=none"] if try_seccomp() else []


def _list_options(volume: Volume, number: int) -> list[str]:
    options = [
        f"--shared-dir={volume.source}",
        f"--tag=host{number}",
        f"--sandbox={_choose_sandbox()}",
        *_choose_filter(),
        # With any cache, a node would miss changes made by the host and by the other nodes.
        "--cache=never",
        "--inode-file-handles=never",
        "--no-announce-submounts",
        "--xattr",  # for the owners: virtiofs-owners.patch
        "--log-level=error",
        *(["--readonly"] if volume.read_only else []),
    ]
    for kind, own in ("uid", os.getuid()), ("gid", os.getgid()):
        maps = f"squash-guest:0:{own}:{2**32 - 1}", f"host:{own}:0:1"
        options += [f"--translate-{kind}={one}" for one in maps]
    return options


@contextlib.asynccontextmanager
async def serving(
    virtiofsd: Sequence[str], volume: Volume, number: int, path: Path, log: IO[bytes]
) -> AsyncIterator[int]:
    """Serve a volume at the socket `path`; yields the server's process group."""
    with socket.create_server(os.fspath(path), family=socket.AF_UNIX) as listener:
        process = subprocess.Popen(  # noqa: ASYNC220 - a replay cannot await a process
            [*virtiofsd, f"--fd={listener.fileno()}", *_list_options(volume, number)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
    try:
        yield process.pid
    finally:
        # A dead node's last write must be complete before its locks are released.
        await asyncio.to_thread(end_group, process)
        path.unlink(missing_ok=True)
