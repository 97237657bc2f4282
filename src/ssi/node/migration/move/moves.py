# SPDX-License-Identifier: GPL-2.0-or-later
"""Creates the source's and the target's migration components on top of the process table."""

from __future__ import annotations

from ssi.node.cluster.ics.ics import Ics
from ssi.node.migration.move.arrivals import Arrivals
from ssi.node.migration.move.checks import MoveChecks
from ssi.node.migration.move.departures import Departures
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.dumps import Dumps
from ssi.node.process.table.recovery import Recovered
from ssi.node.process.wiring import ProcessTable


class Moves:
    """A node's migration components.

    They reach other nodes, CRIU and the kernel only through these arguments, so tests can simulate
    them.
    """

    def __init__(self, table: ProcessTable, dependencies: Dependencies, ics: Ics) -> None:
        self._dependencies = dependencies
        self.dumps = Dumps(table.locator.kernel, dependencies)
        self.arrivals = Arrivals(table, dependencies)
        self.departures = Departures(table, dependencies, self.dumps, ics)
        self.checks = MoveChecks(table, dependencies, ics)
        table.recovery.on_restart.append(
            lambda: dependencies.shared_objects.reclaim_gates(self._recorded)
        )
        table.recovery.chores[Recovered.ALL].append(self._undo_unrecorded)

    @property
    def _recorded(self) -> set[str]:
        return self.arrivals.moves | self.departures.moves

    async def _undo_unrecorded(self) -> None:
        """Undo the previous ssid's unrecorded migrations: first the copies, then their sockets."""
        await self.arrivals.end_unrecorded()
        recorded = self._recorded
        await self._dependencies.relays.settle_others(recorded)
        await self._dependencies.connections.settle_others(recorded)
