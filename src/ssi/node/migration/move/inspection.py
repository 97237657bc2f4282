# SPDX-License-Identifier: GPL-2.0-or-later
"""The source's checks of the leaving processes, before and after CRIU freezes them."""

from __future__ import annotations

import asyncio
import errno
import functools
from collections.abc import Sequence

from ssi.node.base.pids import origin_of
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.rpc import Rpc
from ssi.node.migration.criu.criu import CannotMove, Changed
from ssi.node.migration.move.departure import Departure, Leaver
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.obstacles.obstacles import (
    LOOK_AGAIN_S,
    LOOKS,
)
from ssi.node.migration.tree import shape
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle.body import on_freeze
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.relatives.children import Relatives

EXECUTES_S = 0.5
"""A child that has not called exec by then is assumed to keep running its parent's program."""


def check_accepted(waiting: int) -> None:
    """Raise CannotMove if a server has connections that it does not accept."""
    if waiting:
        raise CannotMove(
            f"the process has {waiting} pending connections that it has not accepted",
            hint=Remedy.WAIT,
            number=errno.EAGAIN,
        )


def check_parent(relatives: Relatives, first: Leaver, target: int) -> None:
    """Raise CannotMove if no node would report the migrated process's exit to its parent."""
    if first.body and not first.body.now.home and relatives.needs_ghost(first.pid, target):
        reason = "its home node is down, so the process can migrate only to its parent's node"
        raise CannotMove(reason, number=errno.EHOSTDOWN)


def check_home(rpc: Rpc, member: Leaver) -> None:
    """Raise CannotMove if a booting home node could miss its process: it asks only once."""
    body = member.body
    home = origin_of(body.now.known_as if body else member.pid)
    if body and not body.now.home and rpc.is_coming(home) and not rpc.is_leaving:
        raise CannotMove(f"its home node, node{home}, is booting; try again", number=errno.EAGAIN)


class Inspection:
    """Checks whether the processes of a departure can migrate.

    Only the check of the frozen processes is conclusive. The earlier one avoids needless freezes.
    """

    def __init__(self, relatives: Relatives, dependencies: Dependencies) -> None:
        self._relatives = relatives
        self._locator = relatives.locator
        self._kernel = relatives.locator.kernel
        self._criu = dependencies.criu
        self._obstacles = dependencies.obstacles
        self._connections = dependencies.connections

    async def check_running(self, departure: Departure) -> None:
        """Check the processes while they still run; raises CannotMove, ProcessLookupError."""
        if found := await self.list_lasting(departure.dump.look()):
            raise CannotMove("; ".join(found), number=errno.EBUSY)
        departure.opened = departure.dump.look().opened
        self.check_target(departure.members, departure.target)

    def check_target(self, members: Sequence[Leaver], target: int) -> None:
        """Raise CannotMove if the processes' ghosts rule out a migration to `target`."""
        first = members[0]
        check_parent(self._relatives, first, target)
        for member in members:
            check_home(self._relatives.rpc, member)
        if first.body is None or first.body.now.home != target:
            return
        if first.body.now.known_as != first.pid:
            raise CannotMove(
                "the process has a different PID than its ghost process, so it cannot return to "
                "its home node"
            )

    async def list_lasting(self, processes: ProcessSet) -> list[str]:
        """Return why running processes cannot migrate, ignoring reasons that pass quickly."""
        found = await self._obstacles.find(processes.look_again())
        lasting = set(found)
        if found:
            await self._wait_executed(processes.first)
        for _ in range(LOOKS - 1):
            if lasting:
                await asyncio.sleep(LOOK_AGAIN_S)
                found = await self._obstacles.find(processes.look_again())
                # A running process may have a new child at each check. The frozen check decides.
                lasting &= set(found)
        return found if lasting else []

    async def check_frozen(self, departure: Departure, processes: ProcessSet) -> None:
        """Check the frozen processes, and hold their packets back; raises CannotMove.

        The process ran after the first inspection. A frozen process shares nothing new, so CRIU
        reads the final state of each object that is private now. Another object may look private
        later, when its other users have changed and closed it.
        """
        if not departure.dump.is_decided:
            for body in departure.bodies:
                self._locator.bodies.apply(body, on_freeze)
            self._check_relatives(departure, processes)
        await self._check_members(departure, processes)

    def _check_relatives(self, departure: Departure, processes: ProcessSet) -> None:
        """Raise CannotMove if the parent is arriving, or a descendant cannot migrate."""
        first, kernel = departure.first, self._kernel
        # From now on the parent's arrival waits for this migration (Arrivals._wait_children).
        if first.body and self._locator.transit_of(kernel.parent_of(first.pid)) & Transit.RESTORING:
            raise Changed(
                "its parent is already being migrated", hint=Remedy.WAIT, number=errno.EALREADY
            )
        for absent in shape.find_absent(processes, self._locator):
            raise Changed(absent.reason, hint=absent.remedy, number=errno.EBUSY)
        for body in departure.returning:
            if body.now.known_as != body.now.pid:
                reason = (
                    "has a different PID than its ghost process, so it cannot return to its home "
                    "node"
                )
                raise CannotMove(f"its descendant {body.now.pid} {reason}")

    async def _check_members(self, departure: Departure, processes: ProcessSet) -> None:
        inspect = functools.partial(self._obstacles.find, tracer=departure.dump.criu.pid)
        found = await inspect(processes)
        if found and not processes.scope.has_descendants:  # so the children are not frozen
            await self._wait_executed(processes.first)
            departure.processes = processes = processes.look_again()
            found = await inspect(processes)
        if found:
            raise Changed("; ".join(found), number=errno.EBUSY)

        def find_shared() -> None:
            for reason in self._criu.find_half_read(processes, departure.opened):
                raise Changed(reason, number=errno.EAGAIN)
            for member in departure.members:
                member.shared = self._criu.find_shared(member.pid, processes)

        await asyncio.to_thread(find_shared)
        # Nothing would release the packets of a migration that has ended during the inspection.
        if departure.dump.is_decided:
            raise CannotMove("the migration was cancelled")
        try:
            self._connections.hold(departure.move, departure.pids)
        except OSError as error:
            raise Changed(
                f"its connections cannot be migrated: {error}", number=errno.EAGAIN
            ) from error

    async def _wait_executed(self, parent: int) -> None:
        """Wait until the children have called exec. Until then they share all descriptors."""
        forks = [pid for pid in self._kernel.list_children(parent) if self._kernel.is_fork(pid)]
        await wait_until(lambda: not any(map(self._kernel.is_fork, forks)), timeout_s=EXECUTES_S)
