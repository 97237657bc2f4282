# SPDX-License-Identifier: GPL-2.0-or-later
"""Reports the exit of local processes that use SEM_UNDO on other nodes.

The I/O proxy creates a file for each such process, so a restarted ssid knows which to watch.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

from ssi.common.errors import NodeLost, SsiError
from ssi.node.base.caller import Pid
from ssi.node.base.exits import wait_status
from ssi.node.base.processes import start_of
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.ioproxy.frames import Frame, ObjectKind, ObjectOperation, Type
from ssi.node.ioproxy.ioproxy import LOST, IoProxy
from ssi.node.process.table.recovery import Recovered, Recovery

DIRECTORY = Path("/run/ssi/undo")


class HasEnded(Request[bool], kind="ipc-ends"):
    """Asks whether a node's process has nothing to undo any more."""

    pid: Pid


class Undoers:
    """Watches this node's processes that use SEM_UNDO on other nodes."""

    def __init__(self, io_proxy: IoProxy, rpc: Rpc, ics: Ics, recovery: Recovery) -> None:
        self._io_proxy = io_proxy
        self._rpc = rpc
        self._living: set[int] = set()
        self._tasks = Tasks()
        DIRECTORY.mkdir(mode=0o700, exist_ok=True)
        io_proxy.on_undo = self._watch
        io_proxy.on_lost.append(self._watch_recorded_soon)
        ics.serve(HasEnded.answered_by(self._answer_ends))
        recovery.chores[Recovered.ALL].append(self._watch_recorded)

    def _watch_recorded_soon(self) -> None:
        self._tasks.spawn(self._watch_recorded())

    async def _watch_recorded(self) -> None:
        """Watch the processes that the previous ssid watched, or a killed I/O proxy has noted."""
        await self._io_proxy.wait_ready()  # until then, the I/O proxy reports no new file
        for path in DIRECTORY.iterdir():
            if int(path.name) not in self._living:
                self._watch(int(path.name))

    def _watch(self, pid: int) -> None:
        path = DIRECTORY / str(pid)
        lives = _is_same(pid, path)
        if lives:
            path.write_text(json.dumps(start_of(pid)))
            self._living.add(pid)
        self._tasks.spawn(self._await_end(pid, path, lives=lives))

    async def _await_end(self, pid: int, path: Path, *, lives: bool) -> None:
        if lives:
            await wait_status(pid)
        self._living.discard(pid)
        # Notify this node too, which may have the objects of a dead node.
        owners = map(self._io_proxy.owner, self._rpc.alive | {self._rpc.node})
        await asyncio.gather(*(_report_end(self._io_proxy.ask, owner, pid) for owner in owners))
        path.unlink(missing_ok=True)

    # -- recreated objects -----------------------------------------------------------------------

    async def _answer_ends(self, request: HasEnded, _: Call) -> bool:
        return request.pid not in self._living

    async def settle(self, undoers: list[tuple[int, int]]) -> None:
        """Apply the SEM_UNDO adjustments of remote processes that have ended meanwhile."""
        nodes = {self._io_proxy.owner(node): node for node in self._rpc.alive}
        for owner, pid in undoers:
            if owner in nodes and await self._has_ended(nodes[owner], pid):
                await _report_end(self._io_proxy.do_for, owner, pid)

    async def _has_ended(self, node: int, pid: int) -> bool:
        try:
            return await self._rpc.insist(node, HasEnded(pid))
        except SsiError as error:
            return isinstance(error, NodeLost)


async def _report_end(call: Callable[[int, Frame], Awaitable[Frame]], owner: int, pid: int) -> None:
    """Have a process's adjustments applied, even if this node's I/O proxy is killed meanwhile."""
    ended = Frame(Type.CALL, ObjectKind.IPC, ObjectOperation.ENDED, value=pid)
    while await call(owner, ended) is LOST:
        pass


def _is_same(pid: int, path: Path) -> bool:
    """Return whether a process is alive, with the start time that ssid recorded, if any."""
    try:
        text = path.read_text()
        return start_of(pid) == json.loads(text) if text else bool(start_of(pid))
    except (OSError, ValueError):
        return False
