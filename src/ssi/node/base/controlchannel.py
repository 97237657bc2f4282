# SPDX-License-Identifier: GPL-2.0-or-later
"""The node's end of the control channel, the serial line to the supervisor on the host.

The channel is independent of the network, so that admission works when the network does not. On a
physical node it connects to the node's own fencing daemon (ssi.node.fencing).
"""

from __future__ import annotations

import logging
import os
import termios
import threading
import tty

from ssi.common.errors import ProtocolError
from ssi.common.line import Line, open_pipes
from ssi.common.tagged import Dispatcher, Tagged

logger = logging.getLogger(__name__)


def open_raw(path: str) -> int:
    """Open the terminal or virtio port at `path` in raw, non-blocking mode."""
    fd = os.open(path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK | os.O_CLOEXEC)
    if os.isatty(fd):
        tty.setraw(fd, termios.TCSANOW)
    return fd


async def wrap_line(fd: int) -> Line:
    """Return a connection on an open terminal."""
    line = await open_pipes(fd, os.dup(fd))
    # An ssid that died in the middle of a line left the line unterminated.
    line.write(b"\n")
    return line


class ControlChannel(Dispatcher[[], None]):
    """The control channel. It passes each message to its handler, which must not block."""

    def __init__(self, line: Line) -> None:
        super().__init__()
        self._line = line
        self._writing = threading.Lock()

    def send(self, message: Tagged) -> None:
        """Send the host a small message."""
        with self._writing:
            self._line.post(message)

    def send_from_thread(self, message: Tagged) -> None:
        """Send a message while the event loop is blocked; drop it if earlier data is unsent."""
        with self._writing:
            if not self._line.waiting():
                self._line.post(message)

    def waiting(self) -> int:
        """Return the number of unsent bytes."""
        return self._line.waiting()

    async def listen(self) -> None:
        """Dispatch messages until cancelled. A bad message is refused and logged."""
        async for message in self._line.messages():
            try:
                self.dispatch(message)
            except ProtocolError as error:
                logger.warning("rejected a message on the control channel: %s", error)
