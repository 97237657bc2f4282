# SPDX-License-Identifier: GPL-2.0-or-later
"""The node's console, which has the size of its window on the host."""

from __future__ import annotations

import os
import termios
from pathlib import Path

from ssi.common.hostmessages import ConsoleSize
from ssi.node.base.hostline import HostLine
from ssi.node.base.smallfiles import closing_fd


class Console:
    """The terminal that is called /dev/NAME."""

    def __init__(self, name: str, host: HostLine) -> None:
        self._path = Path("/dev") / name
        host.on(ConsoleSize, self._on_size)

    def _on_size(self, size: ConsoleSize) -> None:
        with closing_fd(os.open(self._path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)) as fd:
            # The kernel sends SIGWINCH to the console's foreground process group.
            termios.tcsetwinsize(fd, (size.rows, size.columns))
