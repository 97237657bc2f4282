# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps a node from writing to a program that another node is running.

A kernel returns ETXTBSY only for the programs that it runs itself. When a local process opens an
executable file for writing, the kernel therefore asks ssid about the other nodes
(image/kernel/patches/exec-elsewhere.patch).
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os

from ssi.node.base import fuse
from ssi.node.base.processes import list_pids
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.process.files.device import Device
from ssi.node.userland.rootfiles import open_name, read_name

_MAGIC = b"\x7fELF"
_ACCESS_SIZE = 8  # struct fuse_access_in


class IsRunning(Request[bool], kind="program-runs"):
    """Asks whether a process of a node runs a file of the root file system."""

    name: str


class Programs:
    """Asks the other nodes whether they run a program, and answers their questions."""

    def __init__(self, rpc: Rpc, ics: Ics, device: Device) -> None:
        self._rpc = rpc
        device.handlers[fuse.Op.WRITE_PROGRAM] = self._check
        ics.serve(IsRunning.answered_by(self._answer))

    async def _check(self, request: fuse.FuseRequest) -> bytes:
        name, others = read_name(request.payload[_ACCESS_SIZE:]), self._rpc.others
        if not others or not await asyncio.to_thread(_is_program, name):
            return b""
        if any((await self._rpc.ask_all(others, IsRunning(name))).values()):
            raise OSError(errno.ETXTBSY, "another node runs the program")
        return b""

    async def _answer(self, request: IsRunning, _: Call) -> bool:
        return await asyncio.to_thread(_runs, request.name)


def _is_program(name: str) -> bool:
    """Return whether the kernel protects a file from writes while it runs: not so for a script."""
    # ESTALE: the file is removed. Any file that cannot be read is not treated as a program.
    with contextlib.suppress(OSError), open_name(name) as file:
        return os.pread(file, len(_MAGIC), 0) == _MAGIC
    return False


def _runs(name: str) -> bool:
    """Return whether a process of this node runs a file of the root file system."""
    try:
        with open_name(name) as file:
            wanted = os.fstat(file)
    except OSError as error:
        if error.errno == errno.ESTALE:
            return False
        raise
    for pid in list_pids():
        with contextlib.suppress(OSError):  # the process has ended, or is a kernel thread
            if os.path.samestat(os.stat(f"/proc/{pid}/exe"), wanted):  # noqa: PTH116 - quickly
                return True
    return False
