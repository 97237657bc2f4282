# SPDX-License-Identifier: GPL-2.0-or-later
"""Running programs: no node may write to their files.

A kernel knows which programs it runs itself, and answers ETXTBSY. When a process here opens an
executable file for writing, the kernel asks this daemon about the other nodes
(image/kernel/patches/exec-elsewhere.patch).
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.process.device import Device
from ssi.node.rootfiles import open_name

_MAGIC = b"\x7fELF"


class Programs:
    """The running programs of all nodes."""

    def __init__(self, asking: Asking, ics: Ics, device: Device) -> None:
        self._asking = asking
        device.serve_programs(self._is_run_elsewhere)
        ics.serve("program-runs", self._answer)

    async def _is_run_elsewhere(self, name: str) -> bool:
        others = self._asking.others
        if not others or not await asyncio.to_thread(_is_program, name):
            return False
        answers = await self._asking.ask_all(others, "program-runs", {"name": name})
        return any(wire.get_flag(answer, "runs") for answer in answers.values())

    async def _answer(self, call: Call) -> Message:
        return {"runs": await asyncio.to_thread(_runs, wire.get_text(call.body, "name"))}


def _is_program(name: str) -> bool:
    """Tell whether the kernel protects a file from writes while it runs: not so for a script."""
    with contextlib.suppress(OSError), open_name(name) as file:
        return os.pread(file, len(_MAGIC), 0) == _MAGIC
    return False


def _runs(name: str) -> bool:
    """Tell whether a process of this node runs a file of the root."""
    try:
        with open_name(name) as file:
            wanted = os.fstat(file)
    except OSError as error:
        if error.errno == errno.ESTALE:
            return False
        raise
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):  # the process has ended, or is a kernel thread
            if os.path.samestat(os.stat(f"/proc/{pid}/exe"), wanted):  # noqa: PTH116 - quickly
                return True
    return False
