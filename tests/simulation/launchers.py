# SPDX-License-Identifier: GPL-2.0-or-later
"""A model of the launcher and its forks, the stand-ins (native/launcher), and of ssid's client."""

from __future__ import annotations

import errno
from pathlib import Path
from types import MappingProxyType

from simulation.ghost import NO_COMMAND, GhostProgram
from simulation.kernel import Process, Program, UserProgram, returns
from ssi.common.errors import SsiError
from ssi.node.migration.criu import criu
from ssi.node.process.lifecycle.orders import is_final
from ssi.node.process.table import waking
from ssi.node.userland.launcher import LEADS, LOST, STAYS


class Launcher(Program):
    """The launcher or a stand-in, which outlives ssid. `jobs` has each child's PID and status."""

    name = "launcher"

    def __init__(self, process, socket=""):
        super().__init__(process)
        self.socket, self.jobs, self.client = socket, {}, None
        self.knows_children = not process.children

    def on_child(self):
        for child in self.process.children if self.knows_children else ():
            status = child.status if child.is_reapable else child.change
            for key, (pid, known) in self.jobs.items():
                if pid == child.pid and known != status and not _has_ended(known):
                    self.jobs[key] = pid, status
                    if self.client:
                        self.client.ssid.call_soon(self.client.report, key, status)
            if child.is_reapable:
                child.reap()

    def fork(self, program, fds):
        if list(program.argv) == [NO_COMMAND]:
            raise FileNotFoundError(errno.ENOENT, "no such command")
        child = Process(self.node, program.pid, self.process)
        self.execute(child, program, fds)
        return child

    def execute(self, process, program, fds):
        if program.substitute:
            if original := self.node.processes.get(program.group):
                process.group, process.session = original.group, original.session
        elif program.session:
            process.group = process.session = process.pid
        elif program.group != STAYS:
            process.group = process.pid if program.group == LEADS else program.group
        if not program.argv:
            Launcher(process, fds[0])
        elif program.argv[0] == criu.PROGRAM:
            self.node.restore(process, program.environment[criu.VARIABLE])
        elif program.argv[0] == waking.PROGRAM:
            GhostProgram(process, int(program.argv[1]))
        else:
            if self.world.starts:
                self.world.failures.append("the command has been started twice")
            self.world.starts += 1
            UserProgram(process)


def _has_ended(status):
    return status is not None and is_final(status)


class Client:
    """userland/launcher.py, for one ssid."""

    on_change = returns(None)
    usage_of = returns(())
    kept = MappingProxyType({})

    def __init__(self, ssid, _node=0, path=Path()):
        self.ssid, self._socket, self._launcher, self.pid = ssid, path.name, None, 0
        self._changes = ssid.node.changes

    def report(self, key, status):
        self.on_change(key, status)

    @property
    def _is_open(self):
        return self._launcher and self._launcher.lives

    @property
    def _jobs(self):
        return self._launcher.jobs if self._is_open else {}

    @property
    def keys(self):
        return list(self._jobs)

    async def connect(self):
        await self.ssid.pause()

        def find():
            programs = (one.program for one in self.ssid.node.processes.values())
            launchers = (one for one in programs if isinstance(one, Launcher) and one.lives)
            return next((one for one in launchers if one.socket == self._socket), None)

        # A process that becomes a stand-in again has its socket before it executes the launcher.
        await self._changes.wait_within(0.1, find)
        self.ssid.check()
        if not (one := find()):
            raise ConnectionRefusedError
        self._launcher, self.pid, one.client = one, one.process.pid, self

    wait_connected = connect

    async def wait_gone(self):
        await self._changes.wait_for(lambda: not self._is_open)

    def close(self):
        self._launcher = None
        self._changes.notify()

    def job_of(self, key):
        if (job := self._jobs.get(key)) and not _has_ended(job[1]):
            return job[0], None
        return job

    def change_of(self, key):
        return self._jobs[key][1]

    def pid_of(self, key):
        pid, status = self.job_of(key) or (None, None)
        return pid if status is None else None

    async def wait(self, key):
        await self._changes.wait_for(lambda: not self.pid_of(key))
        return self._jobs[key][1] if key in self._jobs else LOST << 8

    def forget(self, key):
        if key in self._jobs and not self.pid_of(key):
            with self.ssid.effect():
                del self._jobs[key]

    def end(self):
        with self.ssid.effect():
            if self._is_open:
                self._launcher.process.end(0)

    def adopt(self, children):
        with self.ssid.effect():
            self._jobs.update((key, (pid, None)) for key, pid in children.items())
            self._launcher.knows_children = True
            self._launcher.on_child()

    async def start(self, key, program, fds, *_):
        if not self._is_open:
            raise SsiError("the launcher is gone")
        with self.ssid.effect():
            if key not in self._jobs:
                self._jobs[key] = self._launcher.fork(program, fds).pid, None
            pid = self._jobs[key][0]
        await self.ssid.pause()  # the program runs before ssid hears of its start
        return pid

    async def become(self, program, fds, _):
        if not self._is_open:
            raise SsiError("the launcher is gone")
        with self.ssid.effect():
            self._launcher.execute(self._launcher.process, program, fds)
