# SPDX-License-Identifier: GPL-2.0-or-later
"""Sends requests to the job runners of long jobs (ssi.longjob.runner), which may refuse them.

A job runner is a user's process, so ssid only signals it. The runner then fetches the request and
sends its answer with the node command longjob-slot.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import signal
import time
import weakref
from typing import Literal

from ssi.common.errors import SsiError
from ssi.common.textfile import make_printable
from ssi.node.base.marks import read_mark
from ssi.node.base.processes import kill
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.state.program import KeptProgram
from ssi.node.cluster.state.runs import Kind
from ssi.node.cluster.state.slots import Instance
from ssi.node.cluster.state.state import State
from ssi.node.services.engine.plan import lineage_of

SIGNAL_S = 1.0
"""A job runner that is starting ignores the signal, so ssid repeats it."""
ANSWER_S = 660.0
"""A request may wait for another one, and each may take the job runner's term_wait_s."""
CHECK_S = 10.0
MAX_REASON = 500

Wanted = Literal["check", "save", "elsewhere"]
"""A request to a job runner.

`check` asks why the job cannot be saved, and `save` saves and kills the job. `elsewhere` announces
that the job is about to start a command whose changes the runner cannot see.
"""


class AskRunner(Request[str], kind="longjob-ask"):
    """Passes a request to a job runner on the receiving node. The answer is a refusal, or empty."""

    program: str
    wanted: Wanted


class FetchRequest(Request[str], kind="longjob-fetch"):
    """Asks for a job runner's pending request, which is returned only once."""

    program: str


class GiveAnswer(Request[None], kind="longjob-answer"):
    """Delivers a job runner's answer. An empty `refusal` means that it has agreed."""

    program: str
    refusal: str


def describe(program: KeptProgram) -> str:
    return make_printable(f"long job {program.args[0]} of user {program.user}")


def list_jobs(state: State, node: int = 0) -> list[Instance]:
    """Return the long jobs that a node runs; by default those of all nodes."""
    jobs = (one for one in state.services.list_instances(state.view) if one.program.saves)
    return [one for one in jobs if one.is_held and node in {0, one.run.node}]


async def before_remote_command(cluster: Cluster, ics: Ics, pid: int) -> None:
    """Notify the job runner if the local process `pid` is part of a long job; raises SsiError."""
    mark = read_mark(pid)
    for job in list_jobs(cluster.state, cluster.node) if mark else ():
        if mark and mark.lineage == lineage_of(Kind.SLOT, job.slot.name):
            request = AskRunner(job.program.name, "elsewhere")
            if refusal := await ics.ask(cluster.node, request, timeout_s=ANSWER_S):
                raise SsiError(f"{describe(job.program)}: {refusal}")


async def list_unsavable(state: State, ics: Ics, node: int = 0) -> list[str]:
    """Return a sentence for each long job that cannot be saved now; by default of all nodes."""

    async def check(job: Instance) -> str:
        request = AskRunner(job.program.name, "check")
        with contextlib.suppress(SsiError):  # a busy job runner must not delay a shutdown
            if refusal := await ics.ask(job.run.node, request, timeout_s=CHECK_S):
                return f"{describe(job.program)} cannot be saved: {refusal}"
        return ""

    return list(filter(None, await asyncio.gather(*map(check, list_jobs(state, node)))))


@dataclasses.dataclass(slots=True)
class _Pending:
    """A request that is waiting for a job runner's answer."""

    wanted: Wanted
    is_fetched: bool = False
    refusal: str = ""
    answered: asyncio.Event = dataclasses.field(default_factory=asyncio.Event)


class JobRunners:
    """Passes requests to this node's job runners, one at a time for each runner."""

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self._cluster = cluster
        self._pending: dict[str, _Pending] = {}
        self._turns: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        ics.serve(
            AskRunner.answered_by(self._answer_ask),
            FetchRequest.answered_by(self._answer_fetch),
            GiveAnswer.answered_by(self._take_answer),
        )

    async def ask(self, program: str, wanted: Wanted) -> str:
        """Return the job runner's refusal; "" if it has agreed or has exited."""
        async with self._turns.setdefault(program, asyncio.Lock()):
            pending = self._pending[program] = _Pending(wanted)
            try:
                return await self._wait(program, pending)
            finally:
                del self._pending[program]

    async def _wait(self, program: str, pending: _Pending) -> str:
        began_s = time.monotonic()
        while job := self._find(program):
            if time.monotonic() - began_s > job.program.term_wait_s:
                return f"its job runner did not answer within {job.program.term_wait_s:.0f} s"
            if job.run.pid and not pending.is_fetched:
                kill(job.run.pid, signal.SIGURG)
            if await wait_at_most(SIGNAL_S, pending.answered.wait()):
                break
        return pending.refusal

    def _find(self, program: str) -> Instance | None:
        jobs = list_jobs(self._cluster.state, self._cluster.node)
        return next((one for one in jobs if one.program.name == program), None)

    async def _answer_ask(self, request: AskRunner, _: Call) -> str:
        return await self.ask(request.program, request.wanted)

    async def _answer_fetch(self, request: FetchRequest, _: Call) -> str:
        pending = self._pending.get(request.program)
        if pending is None or pending.is_fetched:
            return ""
        pending.is_fetched = True
        return pending.wanted

    async def _take_answer(self, request: GiveAnswer, _: Call) -> None:
        if (pending := self._pending.get(request.program)) and pending.is_fetched:
            pending.refusal = make_printable(request.refusal[:MAX_REASON])
            pending.answered.set()
