# SPDX-License-Identifier: GPL-2.0-or-later
"""A model of the launcher and its forks, the stand-ins (native/launcher), and of ssid's client."""

from __future__ import annotations

import asyncio
import errno
import signal

from simulation.kernel import PID, Process, current
from ssi.common.errors import SsiError
from ssi.node.process.orders import is_final


class Launcher:
    """The launcher or a stand-in, which outlives ssid. `jobs` has each child's PID and status."""

    def __init__(self, node, path="", pid=0, parent=None, job=""):
        self.node, self.path, self.parent, self.job = node, path, parent, job
        self.pid = pid or next(node.world.numbers)
        self.jobs, self.client, self.lives = {}, None, True
        node.launchers[self.pid] = self

    def report(self, job, pid, status):
        if self.lives:
            self.jobs[job] = pid, status
            if (client := self.client) and client.ssid is self.node.ssid:
                self.node.tell_ssid(lambda _: client.on_change(job, status))
        self.node.world.changes.notify()

    def vanish(self):
        self.lives = False
        del self.node.launchers[self.pid]
        self.node.world.changes.notify()

    def end(self, status=signal.SIGKILL):
        if self.lives:
            self.vanish()
            self.parent.report(self.job, self.pid, status)


class Client:
    """userland/launcher.py, for one ssid."""

    def __init__(self, _=0, path=""):
        self.ssid, self._path, self._launcher, self.pid = current.get(), str(path), None, 0
        self._node, self._changes = self.ssid.node, self.ssid.world.changes

    def on_change(self, *_):
        pass

    @property
    def _is_open(self):
        return self._launcher and self._launcher.lives

    @property
    def _jobs(self):
        return self._launcher.jobs if self._is_open else {}

    async def connect(self):
        await self.ssid.world.pause()
        self.ssid.check()
        for one in self._node.launchers.values():
            if one.path == self._path:
                self._launcher, self.pid, one.client = one, one.pid, self
        if not self._launcher:
            raise ConnectionRefusedError

    wait_connected = connect

    async def wait_gone(self):
        await self._changes.wait_for(lambda: not self._is_open)

    def close(self):
        self._launcher = None
        self._changes.notify()

    def job_of(self, key):
        if (job := self._jobs.get(key)) and not (job[1] is None or is_final(job[1])):
            return job[0], None
        return job

    def change_of(self, key):
        return self._jobs[key][1]

    def usage_of(self, _):
        return ()

    def pid_of(self, key):
        pid, status = self.job_of(key) or (None, None)
        return pid if status is None else None

    async def wait(self, key):
        await self._changes.wait_for(lambda: not self.pid_of(key))

    def forget(self, key):
        if key in self._jobs and not self.pid_of(key):
            with self.ssid.effect():
                del self._jobs[key]

    def end(self):
        with self.ssid.effect():
            if self._is_open:
                self._launcher.end(0)

    async def start(self, key, program, fds, *_):
        if not self._is_open:
            raise SsiError("the launcher is gone")
        with self.ssid.effect():
            if key not in self._jobs:
                self._jobs[key] = self._fork(key, program, fds).pid, None
            pid = self._jobs[key][0]
        await asyncio.sleep(0)
        return pid

    def _fork(self, key, program, fds):
        if self._node.has(program.pid):
            raise FileExistsError(errno.EEXIST, "the PID is taken")
        if not program.argv:
            return Launcher(self._node, fds[0], program.pid, self._launcher, key)
        copy = Process(self._node, PID, parent=self._launcher, job=key, is_held=True)
        if program.argv != ["criu"]:
            self.ssid.world.starts += 1
            assert self.ssid.world.starts == 1, "the command has been started twice"
            copy.thaw()
        return copy

    def become(self):
        """The stand-in executes CRIU."""
        with self.ssid.effect():
            if self._is_open:
                one = self._launcher
                one.vanish()
                Process(self._node, parent=one.parent, job=one.job, is_held=True)
