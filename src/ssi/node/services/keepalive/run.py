# SPDX-License-Identifier: GPL-2.0-or-later
"""One run of a registered program on this node, from its start to its end.

The launcher is the parent of the run's process, and reports the process to the next ssid. That ssid
follows the running program again, and starts no program twice.

A program that daemonizes ends at once, and one of its descendants is the daemon from then on.
A daemon may also replace itself at any time, as nginx does for an upgrade.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import logging
import os
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import TypeVar

from ssi.common.errors import SsiError
from ssi.common.tools import PATH
from ssi.node.base.marks import Mark, mark_process
from ssi.node.base.processes import is_fork, start_of
from ssi.node.base.smallfiles import on_failure
from ssi.node.base.waiting import by_own_thread, wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Ended, Moved, Started
from ssi.node.cluster.state.program import Program, Spread
from ssi.node.cluster.state.slots import ENDS, UNKNOWN, Slot, SlotState
from ssi.node.cluster.state.view import NodeState
from ssi.node.process.lineages import Choice
from ssi.node.process.supervision import ServiceProcess, ServiceSupervisor
from ssi.node.services.keepalive.plan import is_time, lineage_of
from ssi.node.userland.accounts import Account, find_account
from ssi.node.userland.launcher import Program as Start

logger = logging.getLogger(__name__)

T = TypeVar("T")

PREFIX = "keep."
"""The prefix of keepalive's job keys."""

CANNOT_START = 127

DAEMONIZES_S = 60.0
"""A program that exits with status 0 within this time may have daemonized."""

SETTLES_S = 0.5
"""A process counts as the daemon after this time: daemonizing creates intermediate processes."""


def _prepare(program: Program, root: Path) -> tuple[Account, list[int]]:
    """Return the program's account, and its descriptors: /dev/null to read, and its log."""
    account = find_account(program.user, program.as_group, root)
    null = os.open(root / "dev/null", os.O_RDONLY | os.O_CLOEXEC)
    with on_failure(lambda: os.close(null)):
        path = root / program.log.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        log = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o640)
    return account, [null, log, log]


def _read_name(pid: int) -> bytes:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/comm").read_bytes()
    return b""


def _is_new_copy(pid: int, name: bytes) -> bool:
    """Return whether a process has executed the program `name` anew: a mere fork is a worker."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return bool(name) and _read_name(pid) == name and not is_fork(pid)
    return False


class Run:
    """Follows one run, which the replicated state has given to this node."""

    def __init__(self, cluster: Cluster, supervisor: ServiceSupervisor, number: int) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self._launcher = supervisor.launcher
        self._lineages = supervisor.lineages
        self._choice = Choice(0)
        self._number = number
        self._key = f"{PREFIX}{number}"
        self._pid = self._start_time = 0
        self._state = SlotState.START
        self._wanted_end = False
        self._own_run = False
        self.closed = False
        """Whether the node leaves, so that the program has to end."""

    @property
    def slot(self) -> Slot | None:
        """The run's slot; None for a deregistered program, which runs on unmanaged."""
        return self._cluster.state.keepalive.find_run(self._number)

    async def follow(self) -> None:
        """Start the program unless it is running, and follow the program to its end."""
        state = await self._cluster.wait_known()
        slot = self.slot
        if slot is None:
            await self._launcher.wait(self._key)
            self._launcher.forget(self._key)
            return
        program = state.keepalive.program_of(slot)
        self._choice = Choice(lineage_of(slot), program.floats)
        self._own_run = program.spread is not Spread.FREE
        status = await self._begin(slot, program)
        if status is None:
            status = await self._watch(program)
        await self._cluster.wait_known()
        if self.slot and not await self._hand_over(status):
            await self._end_lineage(program)
            logger.info("%s has ended with status %d", program.path, status)
            self._cluster.propose(Ended(self._number, status, time.time(), left=self._wanted_end))
            await self._cluster.changes.wait_for(self._is_over)
        self._launcher.forget(self._key)

    @property
    def _mark(self) -> Mark:
        return Mark(
            self._choice.lineage, self._cluster.node, self._choice.floats, own_run=self._own_run
        )

    @property
    def _process(self) -> ServiceProcess:
        return ServiceProcess(self._pid, self._start_time, self._key)

    @property
    def _local_choice(self) -> Choice:
        return dataclasses.replace(self._choice, leader=self._pid)

    async def _end_lineage(self, program: Program) -> None:
        """End the slot's remaining processes on all nodes."""
        here = {self._cluster.node: self._local_choice}
        choices = {**self._lineages.everywhere(self._choice), **here}
        end = functools.partial(
            self._lineages.end, what=program.path, timeout_s=program.term_wait_s
        )
        await self._unless_closed(end(choices))
        if self.closed:
            await end(here)

    async def _unless_closed(self, work: Coroutine[None, None, T]) -> T | None:
        """Return the result of `work`; a node that leaves waits for no other node's answer."""
        working = asyncio.create_task(work)
        closing = asyncio.create_task(self._cluster.changes.wait_for(lambda: self.closed))
        try:
            await asyncio.wait({working, closing}, return_when=asyncio.FIRST_COMPLETED)
            return working.result() if working.done() else None
        finally:
            working.cancel()
            closing.cancel()

    # -- the program's start -----------------------------------------------------------------------

    async def _begin(self, slot: Slot, program: Program) -> int | None:
        """Ensure that the program runs; return a status if the program can't run."""
        if slot.start_time:
            self._pid, self._start_time, self._state = slot.pid, slot.start_time, slot.state
            return None
        if slot.pid:
            with contextlib.suppress(OSError):
                mark_process(slot.pid, self._mark)
            return None if self._note(slot.pid, SlotState.OK) else UNKNOWN
        if job := self._launcher.job_of(self._key):
            self._note(job[0], SlotState.OK)
            return None
        await self._unless_closed(self._clear(program))
        try:
            return await self._start(program)
        except (OSError, SsiError) as error:
            logger.error("slot %d: %s: %s", slot.number, program.path, error)
            return CANNOT_START

    async def _clear(self, program: Program) -> None:
        await self._supervisor.clear(
            self._choice, program.path, timeout_s=program.term_wait_s, keeps_own=False
        )
        await self._supervisor.wait_disks()

    async def _start(self, program: Program) -> int | None:
        # The root lets its users wait while it recovers a dead node's locks. Use the userland's
        # mount of the root: a process that has files of the ramdisk can't be moved.
        root = Path(f"/proc/{self._launcher.pid}/root")
        account, standard = await by_own_thread(lambda: _prepare(program, root))
        try:
            # If all ssids died now, their successors would know that this node holds the slot.
            await self._cluster.wait_shared()
            if self.slot is None or self._must_end():
                self._wanted_end = True
                return 0
            environment = {
                "PATH": PATH,
                "LANG": "C.UTF-8",
                "HOME": account.home,
                "USER": account.user,
                "LOGNAME": account.user,
                "SSI_NODE": str(self._cluster.node),
            }
            start = Start(
                [program.path, *program.args],
                environment,
                uid=account.uid,
                gid=account.gid,
                groups=account.groups,
            )
            process = await self._supervisor.start(self._key, start, standard, self._mark)
        finally:
            os.close(standard[0])
            os.close(standard[1])
        self._note(process.pid, SlotState.OK)
        return None

    def _note(self, pid: int, state: SlotState) -> bool:
        """Record the run's process in the replicated state; False if the process has ended."""
        self._pid, self._start_time, self._state = pid, 0, state
        with contextlib.suppress(OSError):
            self._start_time = start_of(pid)
        self._cluster.propose(Started(self._number, pid, self._start_time, state, time.time()))
        return bool(self._start_time)

    # -- the program's end -------------------------------------------------------------------------

    def _must_end(self) -> bool:
        """Whether the program has to end on this node, for any reason."""
        state = self._cluster.known
        if self.closed:
            return True
        if state is None or (slot := self.slot) is None:
            return False
        up = state.view.state_of(self._cluster.node) is NodeState.UP
        return slot.state in ENDS or not up or not is_time(state)

    async def _watch(self, program: Program) -> int:
        """Wait until the program has ended, and stop it on request; return its status."""
        ending = asyncio.create_task(self._wait_end())
        ordered = asyncio.create_task(self._cluster.changes.wait_for(self._must_end))
        try:
            await asyncio.wait({ending, ordered}, return_when=asyncio.FIRST_COMPLETED)
            if not ending.done():
                self._wanted_end = True
                stopping = self._supervisor.stop(
                    self._process, program.term_signal, timeout_s=program.term_wait_s
                )
                if not await stopping:
                    logger.warning("%s does not end: killed", program.path)
            return await ending
        finally:
            ending.cancel()
            ordered.cancel()

    async def _wait_end(self) -> int:
        """Wait until the program has ended, or the daemon that it has made of itself."""
        until = time.monotonic() + DAEMONIZES_S
        while True:
            # By then a wrapper script has also executed its program.
            if await self._has_settled() and self._state is SlotState.DAEMONIZE:
                self._note(self._pid, SlotState.OK)
            name = _read_name(self._pid)
            code = (await self._supervisor.wait(self._process)).code
            status = self._describe(code)
            is_early = time.monotonic() <= until
            daemonizes = is_early and (status == 0 or self._state is SlotState.DAEMONIZE)
            if self._wanted_end or not (daemonizes or code == 0):
                return status
            heir = await self._unless_closed(self._supervisor.find_main(self._local_choice))
            if heir is None or not (daemonizes or _is_new_copy(heir.pid, name)):
                return status
            if heir.node != self._cluster.node:
                self._note(heir.pid, SlotState.OK)
                return UNKNOWN  # the slot follows the heir to its node
            self._note(heir.pid, SlotState.DAEMONIZE if daemonizes else SlotState.OK)

    async def _has_settled(self) -> bool:
        """Return whether the present process is the daemon, and not an intermediate process."""
        return not await wait_at_most(SETTLES_S, self._supervisor.wait(self._process))

    def _describe(self, code: int | None) -> int:
        """Return the slot's status for the end of the present process."""
        job = self._launcher.job_of(self._key)
        # Another parent's child ends here too when it moves.
        if code is None or not job or job[0] != self._pid:
            return UNKNOWN
        return code if code >= 0 else 128 - code

    async def _hand_over(self, status: int) -> bool:
        """Give the slot to the node to which the process has moved; False if the process has ended.

        Only at its home does a process leave a ghost behind, which this run continues to follow.
        """
        if not self._choice.floats or status != UNKNOWN or self._wanted_end:
            return False
        node = await self._unless_closed(self._lineages.locate(self._choice, self._pid))
        if node is None:
            return False
        boot = self._cluster.state.view.boot_of(node)
        self._cluster.propose(Moved(self._number, node, boot))
        await self._cluster.changes.wait_for(self._is_over)
        return True

    def _is_over(self) -> bool:
        """Return whether the replicated state says that the run is over."""
        slot = self.slot
        return self.closed or (self._cluster.known is not None and not (slot and slot.boot))
