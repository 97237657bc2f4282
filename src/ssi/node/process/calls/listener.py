# SPDX-License-Identifier: GPL-2.0-or-later
"""The seccomp listener, which answers the system calls that the launcher's filter intercepts.

native/launcher/filter.c lists the calls. The launcher keeps the listener's descriptor open. The I/O
proxy receives the calls, and forwards those that need a decision to ssid. It repeats unanswered
calls to the next ssid.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import logging
import os
import struct
from collections.abc import Awaitable, Callable

from ssi.common import uapi
from ssi.common.wire import Value
from ssi.node.base.caller import judged, write_memory
from ssi.node.base.features import kernel_number
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.userland.launcher import LISTENER, Launcher

logger = logging.getLogger(__name__)

# linux/seccomp.h
SECCOMP_IOCTL_NOTIF_SEND = 0xC0182101
SECCOMP_IOCTL_NOTIF_ID_VALID = 0x40082102
SECCOMP_IOCTL_NOTIF_ADDFD = 0x40182103
SECCOMP_ADDFD_FLAG_SEND = 2
_SECCOMP_USER_NOTIF_FLAG_CONTINUE = 1

_NOTIFICATION = struct.Struct("=QIIiIQ6Q")
_RESPONSE = struct.Struct("=QqiI")
_ID = struct.Struct("=Q")
_PUT = struct.Struct("=QIIII")

_INT = 1 << 32


def as_int(argument: int) -> int:
    """Convert an argument to an int as the kernel does."""
    value = argument & (_INT - 1)
    return value - _INT if value >= _INT >> 1 else value


class HeldCall(Value):
    """An intercepted system call that is waiting for its answer."""

    id: int
    thread: int
    """The calling thread's ID on this node."""
    number: int
    arguments: tuple[int, ...]

    def int_at(self, index: int) -> int:
        """Return an argument that is an int."""
        return as_int(self.arguments[index])


class CallVerdict(Value):
    """The decision on a call: a result, an error number, or to let the kernel continue the call."""

    result: int = 0
    error: int = 0
    continues: bool = False
    written: tuple[int, bytes] | None = None
    """An address in the caller's memory, and the bytes to write there."""
    fd: int = -1
    """A descriptor of ssid to duplicate into the caller; the new number is the result."""


CONTINUE = CallVerdict(continues=True)

Judge = Callable[[HeldCall], Awaitable[CallVerdict]]


class Listener:
    """Passes each intercepted call to a handler in its own task, and sends the answer."""

    def __init__(self, judge: Judge, io_proxy: IoProxy) -> None:
        self._judge = judge
        self._io_proxy = io_proxy
        self._fd = -1
        self._listens = asyncio.Event()
        self._attended: dict[int, asyncio.Task[None]] = {}
        """Calls that are under way."""
        io_proxy.on_syscall = self._begin

    async def run(self, launcher: Launcher) -> None:
        """Receive the calls of all descendants of `launcher`, until cancelled."""
        while True:
            await launcher.wait_connected()
            self.close()
            self._fd = launcher.kept.pop(LISTENER)
            self._io_proxy.give_listener(self._fd)
            self._listens.set()
            await launcher.wait_gone()

    def end_calls(self) -> None:
        """Let the kernel fail all waiting calls, once the I/O proxy and launcher have exited."""
        for task in self._attended.values():
            task.cancel()
        self.close()

    def close(self) -> None:
        """Stop receiving calls."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    # -- callers that are interrupted ------------------------------------------------------------

    def is_signalled(self, call: HeldCall) -> bool:
        """Return whether the caller has received a signal since ssid took the call, or is gone."""
        command = kernel_number(uapi.SECCOMP_SIGNALLED)
        try:
            return bool(fcntl.ioctl(self._fd, command, bytearray(_ID.pack(call.id))))
        except OSError as error:
            return error.errno == errno.ENOENT

    def _begin(self, notification: bytes) -> None:
        number, thread, _, call, _, _, *arguments = _NOTIFICATION.unpack(notification)
        # An I/O proxy that was killed may already have forwarded this call.
        if number not in self._attended:
            held = HeldCall(number, thread, call, tuple(arguments))
            task = asyncio.get_running_loop().create_task(self._attend(held))
            self._attended[number] = task

    def is_held(self, call: HeldCall) -> bool:
        """Return whether the caller still waits for our answer."""
        try:
            fcntl.ioctl(self._fd, SECCOMP_IOCTL_NOTIF_ID_VALID, _ID.pack(call.id))
        except OSError as error:
            return error.errno != errno.ENOENT
        return True

    async def _attend(self, call: HeldCall) -> None:
        await self._listens.wait()
        is_answered = False
        # Tasks that the handler has started may continue after the answer.
        judged.set((call.thread, lambda: is_answered or self.is_held(call)))
        try:
            verdict = await self._judge(call)
        except Exception:
            logger.exception("system call %d of %d", call.number, call.thread)
            verdict = CallVerdict(error=errno.EIO)
        self._send(call, verdict)
        is_answered = True
        del self._attended[call.id]
        self._io_proxy.end_syscall(call.id)

    def _send(self, call: HeldCall, verdict: CallVerdict) -> None:
        flags = _SECCOMP_USER_NOTIF_FLAG_CONTINUE if verdict.continues else 0
        try:
            error = verdict.error or self._write(call, verdict)
            if verdict.fd >= 0:
                error = self._put(call, verdict.fd)
            if error or verdict.fd < 0:
                result = 0 if error else verdict.result
                fcntl.ioctl(
                    self._fd,
                    SECCOMP_IOCTL_NOTIF_SEND,
                    _RESPONSE.pack(call.id, result, -error, flags),
                )
        except OSError as error:
            if error.errno != errno.ENOENT:  # the caller was killed meanwhile
                logger.warning("answering system call %d: %s", call.number, error)

    def _put(self, call: HeldCall, fd: int) -> int:
        """Answer with a duplicate of `fd`, which is closed; return the error number, or 0."""
        try:
            fcntl.ioctl(
                self._fd,
                SECCOMP_IOCTL_NOTIF_ADDFD,
                _PUT.pack(call.id, SECCOMP_ADDFD_FLAG_SEND, fd, 0, os.O_CLOEXEC),
            )
        except OSError as error:
            # The caller is gone, or has no room for a descriptor.
            return error.errno or errno.EMFILE
        finally:
            os.close(fd)
        return 0

    def _write(self, call: HeldCall, verdict: CallVerdict) -> int:
        """Write the call's output into the caller's memory; return the error number, or 0."""
        if verdict.written is None:
            return 0
        try:
            write_memory(call.thread, *verdict.written)
        except OSError as error:
            return error.errno or errno.EFAULT
        return 0
