# SPDX-License-Identifier: GPL-2.0-or-later
"""A node's console: all output is logged; clients attach and detach."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path

BUFFER_BYTES = 32 * 1024
"""Bytes of past output that a newly attached client receives."""

BEHIND = 1 << 20
"""Bytes that may be pending for a client that does not read; further output is dropped."""


class Console:
    """A node's console, on the main host or on a remote host."""

    def __init__(self, log: Path, on_input: Callable[[bytes], None]) -> None:
        self.type = on_input
        """Types bytes at the console."""
        self._log = log.open("ab", buffering=0)
        self.past = b""
        """The console's most recent output."""
        self.watchers: set[Callable[[bytes], None]] = set()
        """Each is called with the console's new output."""

    def show(self, data: bytes) -> None:
        """Log new output, and pass it to the watchers."""
        with contextlib.suppress(OSError):  # a full disk must not stop the node
            self._log.write(data)
        self.past = (self.past + data)[-BUFFER_BYTES:]
        for watcher in tuple(self.watchers):
            watcher(data)

    def close(self) -> None:
        """Close the log."""
        self._log.close()


class PipedConsole(Console):
    """The console of a kernel on this host."""

    def __init__(self, log: Path, theirs: contextlib.ExitStack) -> None:
        """Make the console; `theirs` closes `kernel_ends` once the kernel has them."""
        super().__init__(log, self._type)
        # Pipes: a kernel writes an echo byte by byte, and a socket has space for only 300 writes.
        # A byte that finds no space is not echoed until the next key, if at all.
        kernel_input, self._typing = os.pipe()
        self._saying, kernel_output = os.pipe()
        self.kernel_ends = (kernel_input, kernel_output)
        for end in self.kernel_ends:
            theirs.callback(os.close, end)
        for end in (self._typing, self._saying):
            os.set_blocking(end, False)
        self._typed = bytearray()
        asyncio.get_running_loop().add_reader(self._saying, self._read)

    def _read(self) -> None:
        try:
            data = os.read(self._saying, 65536)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            asyncio.get_running_loop().remove_reader(self._saying)
            return
        self.show(data)

    def _type(self, data: bytes) -> None:
        # An unread terminal holds 4 KB; excess input is dropped, as on a real terminal.
        self._typed += data[: max(0, BUFFER_BYTES - len(self._typed))]
        self._flush()

    def _flush(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            sent = os.write(self._typing, self._typed) if self._typed else 0
        except BlockingIOError:
            sent = 0
        except OSError:  # the kernel has closed its end
            sent = len(self._typed)
        del self._typed[:sent]
        if self._typed:
            loop.add_writer(self._typing, self._flush)
        else:
            loop.remove_writer(self._typing)

    def close(self) -> None:
        """Log the remaining output and close the console."""
        self._read()
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._saying)
        loop.remove_writer(self._typing)
        os.close(self._saying)
        os.close(self._typing)
        super().close()
