# SPDX-License-Identifier: GPL-2.0-or-later
"""Restores an arriving process in the place of its ghost, remnant, placeholder or stand-in.

That existing process becomes the restored process, or keeps its role if the restore fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import os
import signal
from collections.abc import AsyncIterator, Collection

from ssi.common.errors import SsiError
from ssi.node import faults
from ssi.node.launcher import STAYS
from ssi.node.migration import criu, rewrite
from ssi.node.migration.arrival import Arrival, Stage, Stood
from ssi.node.migration.barrier import Answer, Question, Verdict, make_criu, make_ghost
from ssi.node.migration.holding import holding
from ssi.node.migration.images import Fields, Image
from ssi.node.migration.locks import Locks
from ssi.node.migration.obstacles import find_lost
from ssi.node.migration.pagers import Pagers
from ssi.node.migration.watched import Watched, wait_first
from ssi.node.migration.wishes import File
from ssi.node.process.caller import read_caller
from ssi.node.process.exits import read_zombie
from ssi.node.process.family import list_children
from ssi.node.process.ghost import Ghost, Kind, is_stopped
from ssi.node.process.jobcontrol import group_of, session_of
from ssi.node.process.places import Places
from ssi.node.process.standins import StandIn
from ssi.node.relay.saved import pass_descriptors

logger = logging.getLogger(__name__)

CHILD_SIGNAL = 1 << (signal.SIGCHLD - 1)
BACK_S = 3.0

_TASK, _STATE, _STOPPED = 3, 1, 3
"""Two fields of CRIU's images/core.proto, and the state of a stopped process."""


class Standing:
    """The ghosts and stand-ins of this node that become arriving processes."""

    def __init__(self, places: Places, pagers: Pagers, locks: Locks) -> None:
        self._places = places
        self._bodies = places.bodies
        self._ghosts = places.ghosts
        self._pagers = pagers
        self._locks = locks

    @contextlib.asynccontextmanager
    async def holding_children(self, arrival: Arrival) -> AsyncIterator[None]:
        """Hold the process's children here, and queue a SIGCHLD for zombies; raises CannotMove."""
        stand_ins = self._places.stand_ins
        children = [pid for pid in list_children(arrival.pid) if pid not in stand_ins]
        async with contextlib.AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(holding(children))
            except TimeoutError as error:
                raise criu.CannotMove("a child of the process cannot be interrupted") from error
            for child in children:
                with contextlib.suppress(ProcessLookupError):
                    if (status := read_zombie(child)) is not None:
                        user = read_caller(child).uids[0]
                        rewrite.add_child_signal(arrival.folder, child, user, status)
            yield

    # -- a ghost, a remnant or a placeholder -----------------------------------------------------

    async def restore(self, arrival: Arrival, ghost: Ghost) -> None:
        """Turn a ghost into the held process, or back on failure; raises CannotMove."""
        wishes = arrival.wishes
        if ghost.kind == Kind.GHOST and ghost.id != wishes.ghost:
            raise criu.CannotMove(f"PID {arrival.pid} is another's on this node")
        try:
            lost = find_lost(ghost.pid)
        except ProcessLookupError as error:
            raise criu.CannotMove("its ghost has been killed") from error
        if lost:
            raise criu.CannotMove(f"the process has dropped {lost}, and so cannot come home")
        rewrite.take_place(arrival.folder, group_of(ghost.pid), session_of(ghost.pid))
        was, was_stopped = ghost.again(), is_stopped(ghost.pid)
        arrival.stood = Stood(was)
        stander = Watched(ghost.pid)
        try:
            ghost.users.move(arrival.source, self._places.node, wishes.left)
            # A ghost that only holds the PID since this node's reboot has lost its descriptors.
            if not ghost.held:
                _duplicate(arrival.stood, wishes.files, ghost, stander)
            arrival.give_up()
            if ghost.kind != Kind.GHOST:
                arrival.body = self._bodies.expect_in_place(
                    wishes.ghost, wishes.home, wishes.tty, ghost.pid, pinned=wishes.pinned
                )
            if was_stopped and not _arrives_stopped(arrival):
                self._ghosts.resume([ghost.pid])
            await self._ghosts.send_home(ghost, arrival.move)
            faults.hit("arrival-called", ghost.pid)
            await arrival.wait_ready(stander.ended.wait(), self._locks)
        except (OSError, SsiError) as error:
            await _await_failure(arrival, stander)
            if arrival.stage == Stage.BACK:
                came = self._ghosts.wait_back(was, stopped=was_stopped)
                await wait_first([came, stander.ended.wait()])
            elif arrival.given_up:
                # The parent must see the process end.
                stander.kill()
            raise criu.CannotMove(f"the process cannot come home: {error}") from error
        finally:
            stander.close()

    async def hear(self, arrival: Arrival, question: Question, number: int) -> Answer:
        """Answer a ghost or stand-in that is to become the process, or has failed to."""
        stood = arrival.stood
        if question == Question.HOME and stood:
            return make_criu(arrival.program, arrival.folder)
        if question == Question.BACK and stood and arrival.stage < Stage.GOES_ON:
            return await self._give_back(arrival, stood)
        if question == Question.KEPT and stood and number in stood.kept:
            return Answer(Verdict.GO_ON, os.dup(stood.kept[number]))
        return Answer(Verdict.REFUSED)

    async def _give_back(self, arrival: Arrival, stood: Stood) -> Answer:
        """Return the answer that turns an unrestored process back into its ghost or stand-in."""
        self._pagers.kill(arrival.move)
        ghost = stood.ghost
        if ghost:
            self._ghosts.take_back(ghost)
        if arrival.body:
            await self._bodies.give_back(arrival.body)
            arrival.body = None
        if ghost is None:
            assert stood.stand_in
            listener = self._places.stand_ins.open_again(stood.stand_in)
            arrival.take_back()
            return Answer(Verdict.STAND_IN, listener)
        arrival.take_back()
        for file in arrival.wishes.files:
            if file.relay and stood.has(file):
                pass_descriptors(stood.kept[file.fd], passes=False)
        return make_ghost(ghost.node, stood.kept)

    # -- a stand-in ------------------------------------------------------------------------------

    async def restore_for_stand_in(self, arrival: Arrival) -> None:
        """Turn a stand-in into the held process, or back on failure; raises CannotMove."""
        pid, wishes = arrival.pid, arrival.wishes
        group, session = wishes.group, wishes.session
        try:
            place = await self._places.stand_ins.give_place(pid, group, session)
        except (OSError, SsiError) as error:
            raise criu.CannotMove(f"its process group {group} has no place: {error}") from error
        if place is None:
            raise criu.CannotMove(f"others of its session are on node{self._places.node}")
        arrival.body = body = self._bodies.expect_for_stand_in(
            wishes.ghost, wishes.home, wishes.tty, place, pinned=wishes.pinned
        )
        arrival.give_up()
        stand_in = place[0]
        arrival.stood = Stood(stand_in=stand_in)
        joins = stand_in.above and group != pid and session_of(pid) == session
        rewrite.take_place(arrival.folder, group if joins else group_of(pid), session_of(pid))
        program = dataclasses.replace(
            arrival.program, pid=0, session=False, group=group if joins else STAYS,
            blocked=CHILD_SIGNAL,
        )  # fmt: skip
        stander = Watched(pid)
        try:
            with criu.opened(arrival.folder) as (fds, numbers):
                await stand_in.client.become(program, fds, numbers)
            await arrival.wait_ready(self._bodies.wait_end(body), self._locks)
        except (OSError, SsiError) as error:
            await _await_failure(arrival, stander)
            if arrival.stage == Stage.BACK:
                await self._take_back(stand_in, stander)
            raise criu.CannotMove(f"the process cannot be restored: {error}") from error
        finally:
            stander.close()

    async def _take_back(self, stand_in: StandIn, stander: Watched) -> None:
        """Make an unrestored process the stand-in above its children again."""
        try:
            await self._bodies.take_back(stand_in)
        except (OSError, SsiError) as error:
            logger.warning("process %d has lost its children here: %s", stand_in.pid, error)
            stander.kill()


def _arrives_stopped(arrival: Arrival) -> bool:
    """Tell whether CRIU has found the process stopped, and so will leave the process stopped."""
    (core,) = Image(arrival.folder / f"core-{arrival.pid}.img").entries
    return Fields(core.text(_TASK)).number(_STATE) == _STOPPED


async def _await_failure(arrival: Arrival, stander: Watched) -> None:
    """Wait a moment for an unrestored process to react to CRIU's end.

    The process may treat that end like any other failure.
    """
    if arrival.restorer and arrival.restorer.ended.is_set():
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BACK_S):
                await wait_first([arrival.wait(Stage.BACK), stander.ended.wait()])


def _duplicate(stood: Stood, files: Collection[File], ghost: Ghost, stander: Watched) -> None:
    """Duplicate the ghost's descriptors that this or other processes use; raises OSError."""
    wanted = {one.fd for one in files if one.is_of(ghost)}
    for fd in wanted.union(*ghost.users.others.values()):
        try:
            stood.kept[fd] = stander.take(fd)
        except OSError:
            if fd in wanted:
                raise
