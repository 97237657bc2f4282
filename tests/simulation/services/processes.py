# SPDX-License-Identifier: GPL-2.0-or-later
"""The nodes' kernels: processes, the programs that they run, and the check "never twice"."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import signal

from ssi.common.changes import Changes
from ssi.node.base.marks import Mark
from ssi.node.base.pids import first_pid


@dataclasses.dataclass(eq=False)
class Process:
    pid: int
    program: str
    name: str
    mark: Mark | None
    node: int
    home: int | None
    """The node that has the process or its ghost; None once that node has died."""
    code: int | None = None
    is_lost: bool = False
    sockets: tuple[str, ...] = ()
    """The names of the sockets that the process has inherited."""
    exec_at: float = 0.0
    """When the launcher answers the start."""

    def is_on(self, node):
        return self.code is None and node in {self.node, self.home}

    def is_chosen(self, choice):
        mark = self.mark
        is_marked = mark and mark.lineage == choice.lineage and mark.node not in choice.spared
        return is_marked or self.pid == choice.leader


class Processes:
    """All processes. A command is a program and the name of the service that it provides.

    serve     runs until it is signalled
    stubborn  needs SIGKILL
    local     as serve, but each node may have one
    job       ends by itself
    fail      ends at once with status 1
    daemon    forks a server, and exits
    parent    starts a server on node 1, and waits
    """

    def __init__(self, delay, failures):
        self.all = {}
        self.starts = []
        """The name and the node of each command that a launcher has started."""
        self.changes = Changes()
        self._delay, self._failures = delay, failures
        self._numbers = itertools.count(1)

    @property
    def living(self):
        return [one for one in self.all.values() if one.code is None]

    def find(self, name):
        return [one for one in self.living if one.name == name and one.program != "parent"]

    def create(self, node, program, name, mark):
        rivals = [one for one in self.find(name) if program != "local" or one.home == node]
        if rivals:
            self._failures.append(f"{name} runs twice: on node {node}, and as {rivals}")
        process = Process(first_pid(node) + next(self._numbers), program, name, mark, node, node)
        self.all[process.pid] = process
        self.changes.notify()
        later = asyncio.get_running_loop().call_later
        if program == "job":
            later(self._delay(), self.end, process, 0)
        elif program == "fail":
            later(0.001, self.end, process, 1)
        elif program == "daemon":
            later(self._delay(), self.replace, process)
        elif program == "parent":
            self.create(1, "serve", name, mark)
        return process

    def replace(self, process):
        """The process starts a successor where it runs, and exits."""
        if process.code is None:
            self.end(process, 0)
            self.create(process.node, "serve", process.name, process.mark)

    def end(self, process, code):
        if process.code is None:
            process.code = code
            self.changes.notify()

    def signal(self, process, number):
        if number == signal.SIGKILL or (number == signal.SIGTERM and process.program != "stubborn"):
            asyncio.get_running_loop().call_later(self._delay(), self.end, process, -number)

    def move(self, process, node):
        process.node = node
        self.changes.notify()

    def crash(self, node):
        for process in self.living:
            if process.node == node:
                process.is_lost = True
                self.end(process, -signal.SIGKILL)
            elif process.home == node:
                process.home = None
