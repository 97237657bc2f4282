# SPDX-License-Identifier: GPL-2.0-or-later
"""Sends commands to a running QEMU through its monitor, in the QEMU Machine Protocol (QMP)."""

from __future__ import annotations

import asyncio

from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.line import Line


class Monitor:
    """The connection to one QEMU, which carries out the commands in their order."""

    def __init__(self, line: Line) -> None:
        self._line = line
        self._sent = 0
        self._answered = 0
        self._errors: dict[int, object] = {}
        self._changes = Changes()
        self._reading = asyncio.create_task(self._read())
        self._reading.add_done_callback(lambda _: self._changes.notify())
        self.post("qmp_capabilities")

    @property
    def is_busy(self) -> bool:
        """Whether a command is unanswered. `stop` waits as long as a write waits for the host."""
        return self._answered < self._sent

    async def _read(self) -> None:
        async for message in self._line.messages():
            if "return" in message or "error" in message:
                self._answered += 1
                if "error" in message:
                    self._errors[self._answered] = message["error"]
                self._changes.notify()

    def post(self, command: str) -> None:
        """Send a command without waiting for its result."""
        self._sent += 1
        self._line.post({"execute": command})

    async def execute(self, command: str) -> None:
        """Wait until QEMU has carried out a command, or has exited; raises SsiError."""
        self.post(command)
        serial = self._sent
        await self._changes.wait_for(lambda: self._answered >= serial or self._reading.done())
        if error := self._errors.pop(serial, None):
            raise SsiError(f"QEMU has refused the command {command}: {error}")

    def close(self) -> None:
        """Stop reading."""
        self._reading.cancel()
