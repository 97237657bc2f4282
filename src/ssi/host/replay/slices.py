# SPDX-License-Identifier: GPL-2.0-or-later
"""The file and the socket through which a kernel or the switch gets its slices of time."""

from __future__ import annotations

import contextlib
import mmap
import os
import select
import socket
import struct
from typing import NamedTuple

from ssi.common import uapi
from ssi.host.syscalls import memfd_create

_GRANT = struct.Struct("=qq")
"""The first two fields of the state."""


class SliceState(NamedTuple):
    """The fields of `struct ssi_uml_replay`, which linux/ssi.h explains."""

    now_ns: int
    until_ns: int
    seed: int
    wake_ns: int = 0
    entries: int = 0
    digest: int = 0
    pid: int = 0
    name: bytes = b""
    unused: int = 0

    def name_process(self) -> str:
        """Return the name and the PID of the process that has run last."""
        name = self.name.partition(b"\0")[0].decode(errors="replace")
        return f"{name} (PID {self.pid})" if self.pid else "the kernel"


def make_state_file(state: SliceState) -> int:
    """Return the descriptor of a new file with this state."""
    file = memfd_create("replay")
    os.write(file, uapi.uml_replay.pack(*state))
    return file


class SliceChannel:
    """The host's end of the channel to one program."""

    def __init__(self, seed: int, theirs: contextlib.ExitStack) -> None:
        """`theirs` closes `descriptors` once the program has them."""
        file = make_state_file(SliceState(0, 0, seed))
        theirs.callback(os.close, file)
        self._shared = mmap.mmap(file, 0)
        self._socket, end = socket.socketpair()
        self.descriptors = file, theirs.enter_context(end).fileno()
        self._answers = select.poll()
        self._answers.register(self._socket, select.POLLIN)

    def read(self) -> bytes:
        """Return the state as it is encoded."""
        return self._shared[:]

    @property
    def state(self) -> SliceState:
        """The present state."""
        return SliceState(*uapi.uml_replay.unpack(self._shared))

    def grant(self, now_ns: int, until_ns: int) -> None:
        """Begin a slice."""
        _GRANT.pack_into(self._shared, 0, now_ns, until_ns)
        with contextlib.suppress(ConnectionError):  # `wait` reports the exit
            self._socket.send(b"\0")

    def wait(self, timeout_s: float | None = None) -> bool:
        """Return whether the slice has ended in time; raises EOFError if the program has exited."""
        if not self._answers.poll(timeout_s and timeout_s * 1000):
            return False
        with contextlib.suppress(ConnectionError):
            if self._socket.recv(1):
                return True
        raise EOFError

    def close(self) -> None:
        """Close the channel. The program then exits."""
        self._socket.close()
        self._shared.close()
