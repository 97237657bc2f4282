# SPDX-License-Identifier: GPL-2.0-or-later
"""Local processes that use SEM_UNDO on other nodes: ssid reports each exit to the nodes.

The porter makes a file for each process, so the next ssid finds the processes to watch.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import Frame, Kind, Operation, Type
from ssi.node.porter.porter import Porter
from ssi.node.process.caller import MAX_PID
from ssi.node.process.exits import wait_status
from ssi.node.processes import start_of
from ssi.node.tasks import Tasks

FOLDER = Path("/run/ssi/undo")


class Undoers:
    """This node's processes that use SEM_UNDO on other nodes."""

    def __init__(self, porter: Porter, asking: Asking, ics: Ics, folder: Path = FOLDER) -> None:
        self._porter = porter
        self._asking = asking
        self._folder = folder
        self._living: set[int] = set()
        self._tasks = Tasks()
        folder.mkdir(mode=0o700, exist_ok=True)
        porter.on_undo = self._watch
        ics.serve("ipc-ends", self._answer_ends)

    def take_over(self) -> None:
        """Watch the processes that the previous ssid watched."""
        for path in self._folder.iterdir():
            if int(path.name) not in self._living:
                self._watch(int(path.name))

    def _watch(self, pid: int) -> None:
        path = self._folder / str(pid)
        lives = _is_same(pid, path)
        if lives:
            path.write_text(json.dumps(start_of(pid)))
            self._living.add(pid)
        self._tasks.spawn(self._await_end(pid, path, lives=lives))

    async def _await_end(self, pid: int, path: Path, *, lives: bool) -> None:
        if lives:
            await wait_status(pid)
        self._living.discard(pid)
        ended = Frame(Type.CALL, Kind.IPC, Operation.ENDED, value=pid)
        # Tell this node too, which may have the objects of a dead node.
        nodes = self._asking.alive | {self._asking.node}
        await asyncio.gather(*(self._porter.ask(self._porter.owner(n), ended) for n in nodes))
        path.unlink(missing_ok=True)

    # -- recreated objects -----------------------------------------------------------------------

    async def _answer_ends(self, call: Call) -> Message:
        pids = wire.get_ints(call.body, "pids", 1, MAX_PID)
        return {"ended": [pid for pid in pids if pid not in self._living]}

    async def settle(self, undoers: list[tuple[int, int]]) -> None:
        """Apply the SEM_UNDO adjustments of foreign processes that have ended meanwhile."""
        nodes = {self._porter.owner(node): node for node in self._asking.alive}
        for owner, pid in undoers:
            if owner in nodes and await self._has_ended(nodes[owner], pid):
                wish = Frame(Type.CALL, Kind.IPC, Operation.ENDED, value=pid)
                await self._porter.do_for(owner, wish)

    async def _has_ended(self, node: int, pid: int) -> bool:
        with contextlib.suppress(SsiError):
            answer = await self._asking.ask(node, "ipc-ends", {"pids": [pid]})
            return pid in wire.get_ints(answer, "ended", 1, MAX_PID)
        return True


def _is_same(pid: int, path: Path) -> bool:
    """Tell whether a process is alive, with the start time that ssid recorded, if any."""
    try:
        text = path.read_text()
        return start_of(pid) == json.loads(text) if text else bool(start_of(pid))
    except (OSError, ValueError):
        return False
