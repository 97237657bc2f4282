# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds and ends the processes of a lineage (ssi.node.marks) on all nodes.

Init and keepalive start a lineage only after its former processes have ended on each living node.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import os
import signal
from collections.abc import Mapping

from ssi.common import wire
from ssi.common.wire import Message, Natural
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.marks import read_mark
from ssi.node.process.caller import MAX_PID
from ssi.node.process.places import Places
from ssi.node.processes import read_stat
from ssi.node.state.view import NodeState
from ssi.node.waiting import by_own_thread, wait_until

logger = logging.getLogger(__name__)

ARRIVES_S = 20.0
STEP_S = 0.05
LONGEST_STEP_S = 1.0

_STATE, _GROUP, _SESSION, _THREADS = 0, 2, 3, 17  # of /proc/PID/stat, counted behind the name


@dataclasses.dataclass(frozen=True, slots=True)
class Choice:
    """A choice among the processes of a lineage."""

    lineage: Natural
    floats: bool = False
    """Whether a process may be between two nodes."""
    spared: tuple[Natural, ...] = ()
    """The processes that these nodes have started do not count."""
    leader: Natural = 0
    """This group and this session count too: `spawndaemon -R` marks only one process."""
    only_main: bool = False
    """Whether only a service's main processes count, and not their forks."""


def _is_led(pid: int, leader: int) -> bool:
    fields = read_stat(pid)
    return str(leader) in {fields[_GROUP], fields[_SESSION]}


def _lives(pid: int) -> bool:
    """Tell whether a process may still have its files open; a zombie may have further threads."""
    fields = read_stat(pid)
    return fields[_STATE] not in "ZX" or int(fields[_THREADS]) > 1


def list_chosen(choice: Choice) -> list[int]:
    """Return the chosen processes of this node, including ghosts."""
    found = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        mark = read_mark(pid)
        if mark and choice.only_main and mark.main != pid:
            continue
        marked = mark and mark.lineage == choice.lineage and mark.node not in choice.spared
        with contextlib.suppress(OSError):
            if (marked or (choice.leader and _is_led(pid, choice.leader))) and _lives(pid):
                found.append(pid)
    return found


class Lineages:
    """The requests about a lineage, and this node's answers."""

    def __init__(self, cluster: Cluster, asking: Asking, places: Places, ics: Ics) -> None:
        self._cluster = cluster
        self._asking = asking
        self._places = places
        ics.serve("lineage-find", self._answer_find)
        ics.serve("lineage-signal", self._answer_signal)

    def everywhere(self, choice: Choice) -> dict[int, Choice]:
        """Return `choice` for each node that may have processes of a lineage."""
        view = self._cluster.state.view
        begun = [node for node in view.alive if view.state_of(node) is not NodeState.COMINGUP]
        return dict.fromkeys(begun, choice)

    async def locate(self, choice: Choice, pid: int) -> int | None:
        """Return the node on which process `pid` of a lineage runs; None if there is none."""
        for _ in range(1 + choice.floats):  # the process may pass between two nodes' answers
            found = await self._ask("lineage-find", self.everywhere(choice))
            if node := next((node for node, pids in found.items() if pid in pids), None):
                return node
        return None

    async def end(self, choices: Mapping[int, Choice], what: str, *, within_s: float) -> None:
        """End the processes that `choices` chooses on each node; return when they have ended.

        The processes get SIGTERM, and SIGKILL after `within_s`. `what` names them in the log.
        """
        loop = asyncio.get_running_loop()
        left = await self._ask("lineage-signal", choices, number=signal.SIGTERM)
        if left:
            logger.info("%s: ending its processes, by node: %s", what, left)
        began = loop.time()
        # A process that moves may pass between two nodes' answers: then two rounds must find none.
        rounds = 1 + any(choice.floats for choice in choices.values())
        empty = int(not left)
        while empty < rounds:
            waited_s = loop.time() - began
            await asyncio.sleep(min(STEP_S + waited_s / 10, LONGEST_STEP_S) if left else 0)
            number = signal.SIGKILL if loop.time() - began >= within_s else 0
            left = await self._ask("lineage-signal", choices, number=number)
            empty = 0 if left else empty + 1

    async def _ask(
        self, name: str, choices: Mapping[int, Choice], **more: int
    ) -> dict[int, list[int]]:
        """Return the PIDs in the answers, for each node that has named any."""
        found = {}
        for choice in set(choices.values()):
            nodes = [node for node in choices if choices[node] == choice]
            answers = await self._asking.ask_all(nodes, name, {"choice": choice, **more})
            for node, answer in answers.items():
                if pids := wire.get_ints(answer, "pids", 1, MAX_PID):
                    found[node] = list(pids)
        return found

    async def _list(self, call: Call) -> set[int]:
        choice = wire.get(call.body, "choice", Choice)
        if choice.floats:
            # A process has no mark before CRIU has restored its limits.
            arriving = set(self._places.arriving)
            await wait_until(lambda: not arriving & self._places.arriving, within_s=ARRIVES_S)
        return set(await by_own_thread(lambda: list_chosen(choice)))

    async def _answer_find(self, call: Call) -> Message:
        return {"pids": sorted(await self._list(call) - self._places.hidden)}

    async def _answer_signal(self, call: Call) -> Message:
        number = wire.get_int(call.body, "number", 0, signal.SIGTERM)
        # A ghost counts: its body may not have started yet. Stand-ins and pagers end by themselves.
        pids = await self._list(call) - (self._places.hidden - self._places.ghosts.pids)
        for pid in pids if number else ():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
                os.kill(pid, signal.SIGCONT)  # a stopped process could not react
        return {"pids": sorted(pids)}
