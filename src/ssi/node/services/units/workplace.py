# SPDX-License-Identifier: GPL-2.0-or-later
"""All I/O that a unit needs in the user environment: files, accounts, commands and the journal."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection

from ssi.common.addresses import node_name
from ssi.common.tools import OWN_PATH
from ssi.node.base import cgroups, features
from ssi.node.base.scripts import read_script
from ssi.node.cluster.state.units import Links
from ssi.node.services.engine.lifecycle import SKIPPED
from ssi.node.services.engine.runner import DONE, Outcome
from ssi.node.services.units import (
    execution,
    forwarding,
    hostnames,
    journal,
    oom,
    orders,
    sockets,
    stamps,
    timers,
)
from ssi.node.services.units.catalog import Catalog
from ssi.node.services.units.commands import UnitCommands
from ssi.node.services.units.conditions import find_unmet
from ssi.node.services.units.state import UnitRun
from ssi.node.services.units.unit import Unit
from ssi.node.userland.inside import in_userland
from ssi.node.userland.launcher import Program
from ssi.node.userland.rootfs import ROOT_FS


class Workplace(UnitCommands):
    """The user environment as one unit's runner uses it. The methods raise OSError, SsiError."""

    async def take_oom_kills(self, name: str, nodes: Collection[int]) -> bool:
        """Return whether a unit has new kills by the OOM killer, on this node or on `nodes`."""
        return await oom.take_kills(self._supervisor.rpc, name, nodes)

    async def keep_host_name(self, name: str, first: int) -> int:
        """Return the node whose host name a unit has, or 0; a new unit gets that of `first`."""
        if not ROOT_FS.is_shared or not features.NAMES:
            return 0
        return await in_userland(lambda: hostnames.keep(name, first))

    async def load(self, name: str, named: int = 0) -> tuple[Unit, list[str]]:
        """Load a unit from its current files; return it and the names of its socket units."""

        def load() -> tuple[Unit, list[str]]:
            catalog = Catalog(host=node_name(named) if named else "")
            unit = catalog.load(name)
            return unit, catalog.list_sockets(unit)

        return await in_userland(load)

    async def prepare(self, run: UnitRun, key: str) -> Outcome:
        """Check the conditions, and make the account and the directories."""
        unit = run.unit
        for kind, result in ("Condition", SKIPPED), ("Assert", "assert"):
            if any(one.startswith(f"Unit.{kind}") for one in unit.settings) and (
                unmet := await find_unmet(unit, kind)
            ):
                return result, unmet
        if unit.flag("DynamicUser"):
            user = execution.name_user(unit)
            argv = ["sh", "-c", read_script("add-account.sh"), "sh", user, unit.one("Group", user)]
            await self.run_helper(key, unit, Program(argv, {"PATH": OWN_PATH}))
        if unit.kind in {"service", "socket"}:
            await in_userland(lambda: execution.make_directories(unit), own_run=run.own_run)
        if unit.name == forwarding.SOCKET:
            await in_userland(forwarding.give_up_link)
        return DONE

    async def clean(self, run: UnitRun) -> None:
        """Remove the cgroup, the directories and the sockets' files of a unit that has ended."""

        def remove() -> None:
            execution.remove_directories(run.unit, restarts=run.status.wanted)
            sockets.remove_files(run.unit)

        cgroups.remove(run.unit.name)
        await in_userland(remove, own_run=run.own_run)

    async def write_journal(self, name: str, lines: list[tuple[str, bool]]) -> None:
        """Log ssid's lines about a unit; each says whether it is an error."""
        await in_userland(lambda: journal.write(name, lines))

    # -- for the triggers --------------------------------------------------------------------------

    async def pull(self, name: str) -> dict[str, Links]:
        """Return the units that start when a trigger starts `name`."""
        return await in_userland(lambda: orders.pull([name], is_manual=False))

    async def open_sockets(self, run: UnitRun) -> list[int]:
        """Return a socket unit's listening sockets."""
        return await in_userland(lambda: sockets.open_sockets(run.unit), own_run=run.own_run)

    async def read_zone(self, name: str) -> dt.tzinfo:
        """Return a time zone; the cluster's own has no name."""
        return await in_userland(lambda: timers.read_zone(name))

    async def read_timer(self, name: str) -> tuple[timers.Times, float]:
        """Return a timer's times and its stamp."""
        return await in_userland(
            lambda: (stamps.read_record(name, timers.Times), stamps.read_stamp(name))
        )

    async def write_times(self, name: str, times: timers.Times) -> None:
        """Leave a timer's times for its next node."""
        await in_userland(lambda: stamps.write_record(name, times))

    async def write_stamp(self, name: str, moment: float) -> None:
        """Set the time of a timer's stamp."""
        await in_userland(lambda: stamps.write_stamp(name, moment))
