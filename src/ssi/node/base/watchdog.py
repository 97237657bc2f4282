# SPDX-License-Identifier: GPL-2.0-or-later
"""A thread that reports where ssid's event loop is blocked: to the host, later on the console.

The node's log cannot be used, because the loop forwards its lines. The usual causes are a long
computation, or a call in the loop's thread that waits for the root file system.
"""

from __future__ import annotations

import faulthandler
import os
import struct
import sys
import threading
import time
import traceback

from ssi.common.hostmessages import Log
from ssi.common.logline import now_us
from ssi.node.base.controlchannel import ControlChannel
from ssi.node.base.idle import tick
from ssi.node.base.libc import syscall
from ssi.node.base.logs import NodeLog

CONSOLE = "/dev/console"
TURN_S = 2.0
LOG_AFTER = 4
CONSOLE_AFTER = 10
"""Numbers of missed ticks. They are counted, not timed, so a pause of the node counts only once."""

FRAMES = 12

_SYS_TIMERFD_CREATE = 283  # x86-64
_SYS_TIMERFD_SETTIME = 286
_ITIMERSPEC = struct.Struct("=4q")
"""The interval and the first expiry, each in seconds and nanoseconds."""


class _Alarm:
    """A timerfd that the loop postpones at each tick, so the thread sleeps while the loop runs."""

    def __init__(self, turn_s: float) -> None:
        self.turn_s = turn_s
        self.missed = 0
        self.is_over = False
        self.fd = syscall(_SYS_TIMERFD_CREATE, time.CLOCK_MONOTONIC, os.O_CLOEXEC)

    def _set(self, first_ns: int) -> None:
        times = *divmod(round(self.turn_s * 1e9), 10**9), *divmod(first_ns, 10**9)
        syscall(_SYS_TIMERFD_SETTIME, self.fd, 0, _ITIMERSPEC.pack(*times), None)

    def postpone(self) -> None:
        """Note a tick. The alarm skips the next one, which may come a moment late."""
        self.missed = 1
        self._set(round(2 * self.turn_s * 1e9))

    def end(self) -> None:
        """Make `wait` return False."""
        self.is_over = True
        self._set(1)

    def wait(self) -> bool:
        """Block until the loop has missed another tick; return False after `end`."""
        os.read(self.fd, 8)
        self.missed += 1
        return not self.is_over


def _report(console: int, alarm: _Alarm, host: ControlChannel, log: NodeLog) -> None:
    while alarm.wait():
        if alarm.missed == LOG_AFTER:
            frame = sys._current_frames()[threading.main_thread().ident or 0]  # noqa: SLF001
            stack = "".join(traceback.format_stack(frame, FRAMES))
            blocked_s = LOG_AFTER * alarm.turn_s
            text = f"ssid's event loop has been blocked for {blocked_s:.0f} s at\n{stack}"
            line = Log(now_us(), log.format_line.view, "ssid", f"ERROR {__name__}: {text}")
            host.send_from_thread(line)
        elif alarm.missed == CONSOLE_AFTER:
            # Not dump_traceback_later: that reads frames without the GIL, and can crash a loop
            # that resumes.
            faulthandler.dump_traceback(console)


async def watch(
    host: ControlChannel, log: NodeLog, path: str = CONSOLE, turn_s: float = TURN_S
) -> None:
    """Report whenever the loop misses several ticks of `turn_s`, until cancelled."""
    console = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_CLOEXEC)
    alarm = _Alarm(turn_s)
    thread = threading.Thread(target=_report, args=(console, alarm, host, log), daemon=True)
    thread.start()
    try:
        while True:
            alarm.postpone()
            await tick(turn_s)
    finally:
        alarm.end()
        thread.join()
        os.close(alarm.fd)
        os.close(console)
