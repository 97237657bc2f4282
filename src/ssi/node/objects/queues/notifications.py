# SPDX-License-Identifier: GPL-2.0-or-later
"""Records and delivers the mq_notify notifications that local processes get from remote queues."""

from __future__ import annotations

import ctypes
import errno
import socket

from ssi.common import uapi
from ssi.common.wire import Value
from ssi.node.base.caller import read_caller
from ssi.node.base.surviving import surviving
from ssi.node.process.files.device import duplicated_socket
from ssi.node.process.local.signals import deliver

# 1 is SIGEV_NONE.
SIGEV_SIGNAL = 0
SIGEV_THREAD = 2

SI_MESGQ = -3

# The last byte of the cookie for which the C library's thread waits.
NOTIFY_WOKENUP = b"\1"
NOTIFY_REMOVED = b"\2"


class Note(Value):
    """A registration for a notification."""

    number: int
    """The number of the call that waits for the notification."""
    pid: int
    how: int
    signal: int
    value: int
    cookie: str
    port: int
    """The port of the netlink socket on which the C library's thread waits."""

    def notify(self, *, comes: bool) -> None:
        """Notify the process of a message, or tell its thread that the registration has ended."""
        with surviving("notify of a message", errno.ESRCH, errno.ECONNREFUSED, errno.EAGAIN):
            if self.how == SIGEV_SIGNAL and comes and self.signal:
                value = ctypes.c_int64(self.value).value
                deliver(self.pid, self.signal, 0, 0, value, code=SI_MESGQ)
            elif self.how == SIGEV_THREAD:
                cookie = bytes.fromhex(self.cookie)[:-1] + (
                    NOTIFY_WOKENUP if comes else NOTIFY_REMOVED
                )
                with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as line:
                    line.sendto(cookie, socket.MSG_DONTWAIT, (self.port, 0))


def read_note(event: bytes, thread: int, number: int) -> Note:
    """Return the caller's registration (struct ssi_mq_event); raises OSError."""
    how, signal, value, cookie = uapi.mq_event.unpack(event)
    pid = read_caller(thread).pid
    port = _find_port(pid, signal) if how == SIGEV_THREAD else 0
    return Note(number, pid, how, signal, value, cookie.hex(), port)


def _find_port(pid: int, fd: int) -> int:
    with duplicated_socket(pid, fd) as line:
        # The C library binds no port: the local kernel uses the descriptor.
        if not line.getsockname()[0]:
            line.bind((0, 0))
        port: int = line.getsockname()[0]
        return port
