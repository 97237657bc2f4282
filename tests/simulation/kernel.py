# SPDX-License-Identifier: GPL-2.0-or-later
"""A model of a node's kernel, and of the ghost's program (native/bin/onnode.c)."""

from __future__ import annotations

import asyncio
import collections
import contextvars
import itertools
import signal
import struct

from ssi.node.base.pids import first_pid
from ssi.node.process.orders import CONTINUED, Order, Report, is_final

HOME = 1
PID = first_pid(HOME) + 7
"""The process, which leads a group."""
MEMBER = PID + 1
"""A child that the process leaves behind in its group."""
STOPPED = signal.SIGSTOP << 8 | 0x7F

current = contextvars.ContextVar("ssid")
_ticks = itertools.count(1)


class Process:
    """A copy of the process, its ghost, or its child. A signal is a number of its own."""

    def __init__(self, node, pid=PID, *, parent=None, job=None, is_held=False):
        self.node, self.world, self.pid, self.job = node, node.world, pid, job
        self.parent = parent
        self.start_time = next(_ticks)
        self.status = None
        self.is_ghost = self.is_stopped = False
        self.is_held = is_held
        """CRIU has frozen the process, or is restoring it."""
        self.seems_stopped = False
        """What the parent has heard."""
        self.pending = []
        self.line = None
        self.received = set()
        assert not node.has(pid), f"node{node.number} has two processes {pid}"
        node.processes[pid] = self
        self.world.changes.notify()

    @property
    def runs(self):
        return self.status is None and not self.is_ghost and not self.is_held

    def _report(self, status):
        if self.job:
            self.parent.report(self.job, self.pid, status)
        self.world.changes.notify()

    def end(self, status):
        if self.status is None:
            self.status = status
            del self.node.processes[self.pid]
            self._hang_up()
            self._report(status)
            if not self.job and self.pid == PID:
                self.world.exits.append(status)

    def stop(self):
        if not self.is_stopped:
            self.is_stopped = self.seems_stopped = True
            self._report(STOPPED)

    def resume(self, *, quietly=False):
        self.seems_stopped &= quietly
        if self.is_stopped:
            self.is_stopped = False
            self._report(CONTINUED)

    def signal(self, mark):
        (self.received.add if self.runs else self.pending.append)(mark)
        self.world.changes.notify()

    def thaw(self):
        self.is_held = False
        assert len(self.world.list_running()) <= 1, "two copies run"
        self.received.update(self.pending)
        self.pending = []
        self.world.changes.notify()

    # -- the ghost's program ---------------------------------------------------------------------

    def become_ghost(self, target):
        self.is_ghost, self.is_held = True, False
        self.world.spawn(self._haunt(target))

    def _hang_up(self):
        if self.line:
            self.line.task.cancel()
        self.line = None

    async def _haunt(self, target):
        untaken = {}
        while self.is_ghost and self.status is None:
            await self.world.pause()
            line = self.line
            if self.is_stopped or self.status is not None:
                await self.world.changes.wait_for(lambda: not self.is_stopped or self.status)
            elif line and line.orders:
                await self._obey(line.orders.popleft(), untaken)
            elif line and not line.ssid.is_dead and self.pending:
                mark = self.pending.pop(0)
                untaken[number := next(_ticks)] = mark
                line.report_signal(number, mark)
            elif not (line and not line.ssid.is_dead) and self.node.ssid:
                self.line = Line(self, target)
                for number, mark in untaken.items():
                    self.line.report_signal(number, mark)
            else:
                await self.world.changes.wait()

    async def _obey(self, packed, untaken):
        order, _, number, value = struct.unpack_from("=IiQI", packed)
        if order == Order.TAKEN:
            untaken.pop(number, None)
        elif order == Order.STATE and is_final(value):
            self.end(value)
        elif order == Order.STATE:
            self.stop()
            await self.world.changes.wait_for(lambda: not self.is_stopped or self.status)
            if self.line:
                self.line.report(Report.AWAKE, number)
        elif order == Order.HOME:
            self.is_ghost, self.is_held = False, True
            self.pending[:0] = untaken.values()
            self._hang_up()
            if not ((ssid := self.node.ssid) and ssid.moves and ssid.moves.arrivals):
                self.end(signal.SIGKILL)
            self.world.changes.notify()


class Line:
    """A ghost's connection, as the applet's request and output. Orders outlive their ssid."""

    name, cwd, umask, uid, argv = "onnode", "/", 0, 0, ()
    is_abridged = False

    def __init__(self, ghost, target):
        self.ssid, self.pid, self.inbox, self.environment = ghost.node.ssid, ghost.pid, self, {}
        self.orders = collections.deque()
        self._reports = asyncio.Queue()
        self.report(Report.HELLO, 0, bytes(24))
        self.task = self.ssid.spawn(self.ssid.serve_ghost(self, target))

    def report(self, kind, number, data=b""):
        self._reports.put_nowait(struct.pack("=IIQq", kind, 0, number, 0) + data)

    def report_signal(self, number, mark):
        info = struct.pack("=I40xi", signal.SIGRTMIN, mark).ljust(128, b"\0")
        self.report(Report.SIGNAL, number, info)

    async def receive_report(self):
        return await self._reports.get()

    def order(self, packed):
        with self.ssid.effect():
            self.orders.append(packed)

    def warn(self, _):
        pass
