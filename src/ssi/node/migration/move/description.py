# SPDX-License-Identifier: GPL-2.0-or-later
"""Describes the dumped processes of a migration for the target node.

This step follows the checks of inspection.py, and precedes the commit protocol in handover.py.
"""

from __future__ import annotations

import asyncio
import dataclasses

from ssi.node.base.pids import origin_of
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.move.departure import Departure, Leaver, Plan
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.descriptors import Sorted, Sorting
from ssi.node.migration.move.spec import Spec
from ssi.node.objects.connections.moving import NONE
from ssi.node.process.lifecycle.ghost import GhostKind
from ssi.node.process.relatives.children import Child, Relatives

MOST_ANCESTORS = 32


class Describer:
    """Makes each process's `Spec` for the target node, and its `Plan` for the source node."""

    def __init__(self, relatives: Relatives, dependencies: Dependencies) -> None:
        self._connections = dependencies.connections
        self._criu = dependencies.criu
        self._files = dependencies.files
        self._shared_objects = dependencies.shared_objects
        self._kernel = relatives.locator.kernel
        self._locator = relatives.locator
        self._relatives = relatives

    async def prepare(self, departure: Departure) -> list[Spec]:
        """Plan the ghosts that stay here, and rewrite the images for the target."""
        processes, directory, members = departure.processes, departure.directory, departure.members
        assert processes
        objects = await self._shared_objects.save(processes, directory)
        move = Sorting(processes, directory, departure.bodies, {end.entry for end in objects.ends})
        found = [
            await self._files.sort(one.pid, move, one.local_ghost, one.shared) for one in members
        ]
        clocks = await asyncio.to_thread(
            self._criu.prepare_images, departure.pids, directory, departure.dump.mode, move.entries
        )
        pairs = zip(members, found, strict=True)
        specs = [await self._describe(departure, member, its, clocks) for member, its in pairs]
        # The loss of the home node must not hang up a terminal that has migrated with the tree.
        sessions = {terminal.session for terminal in objects.ptys}
        return [
            dataclasses.replace(one, tty=0) if one.session in sessions else one for one in specs
        ]

    async def _describe(
        self, departure: Departure, member: Leaver, found: Sorted, clocks: ClockReadings
    ) -> Spec:
        pid, body = member.pid, member.body
        member.children = self.list_children(departure, member)
        there = (
            [body] if body and body.now.home == departure.target else list(found.owners.values())
        )
        owner = next((one for one in there if one.now.home == departure.target), None)
        left = await self._files.list_left(departure.pids, owner) if owner else []
        member.plan = self._plan(departure, member, found)
        group, session, tty = (int(field) for field in self._kernel.read_stat(pid)[2:5])
        parent = self._parent_of(member)
        return Spec(
            pid,
            body.now.home if body else self._locator.node,
            member.ghost,
            parent,
            self._list_ancestors(parent, session),
            group,
            session,
            body.now.tty if body else tty,
            self._locator.parent_proxies.devices_of(pid),
            bool(body and body.now.pinned),
            found.files,
            [] if departure.scope.has_descendants else member.children,
            self._criu.offer_locks(pid),
            left,
            clocks,
            self._connections.list_of(departure.move) if member is departure.first else NONE,
            self._kernel.read_usage(pid),
            body.now.ghost_pid if body else 0,
            is_last=member is departure.members[-1],
            boot=body.now.boot if body else (0, ""),
            unit=self._kernel.read_cgroup(pid),
            stops=None if member is departure.first else self._kernel.read_stops(pid),
            shown_parent=self._kernel.read_shown_parent(pid),
            held=bool(body and body.now.held),
        )

    def list_children(self, departure: Departure, member: Leaver) -> list[Child]:
        """Return a member's children. A body that migrates with it leaves no ghost here."""
        along = {body.now.pid for body in departure.bodies}
        return [
            dataclasses.replace(child, node=0) if child.pid in along else child
            for child in self._relatives.list_children(member.pid)
        ]

    def _plan(self, departure: Departure, member: Leaver, found: Sorted) -> Plan:
        kind: GhostKind | str = GhostKind.GHOST
        if member.body:
            children_here = any(one.node == self._locator.node for one in member.children)
            kind = GhostKind.INTERMEDIATE if found.kept or children_here else ""
            parent = self._kernel.parent_of(member.pid)
            stays = origin_of(parent) and parent not in departure.pids
            if stays and not self._locator.only_holds_pid(parent):
                kind = GhostKind.CHILD_PROXY
        owners = [(owner.now.home, owner.now.id) for owner in found.owners.values()]
        return Plan(kind, found.kept, found.halves, owners)

    def _parent_of(self, member: Leaver) -> int:
        """Return the parent of the process; 0 if neither the parent nor its proxy is here."""
        parent = self._kernel.parent_of(member.pid)
        above = self._locator.parent_proxies.find(parent)
        shown = self._kernel.read_shown_parent(member.pid)
        if above and above.now.is_substitute:
            if not self._kernel.has_origins:
                return above.now.stands_for
            return shown if origin_of(shown) else 0
        if shown != parent and origin_of(shown):
            return shown
        is_visitor = above is None or above.now.is_for_visitors
        is_nobodys = member.body and is_visitor and member.plan.kind != GhostKind.CHILD_PROXY
        return 0 if is_nobodys else parent

    def _list_ancestors(self, pid: int, session: int) -> list[int]:
        """Return the ancestors of a process, from its parent up to the session's leader."""
        found: list[int] = []
        while (
            pid != session
            and self._kernel.session_of(pid) == session
            and len(found) < MOST_ANCESTORS
        ):
            pid = self._kernel.parent_of(pid)
            found.append(pid)
        return found if pid == session else []
