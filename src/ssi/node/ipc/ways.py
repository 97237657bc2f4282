# SPDX-License-Identifier: GPL-2.0-or-later
"""Tells the porter the homes of objects, to which the porter forwards local processes' calls."""

from __future__ import annotations

from ssi.node.ipc.wishes import ANY, end_of
from ssi.node.porter.frames import Kind, Lead
from ssi.node.porter.kept import handle_of
from ssi.node.porter.porter import Porter
from ssi.node.state.objects import Home, Objects, Table


class Ways:
    """The homes that ssid has sent to the porter."""

    def __init__(self, porter: Porter) -> None:
        self._porter = porter
        self._told: dict[int, Home] = {}

    def tell(self, objects: Objects) -> None:
        """Send the changed homes to the porter, first for the objects that have moved alone."""
        moved, ranges = objects.homes[Table.MOVED], objects.homes[Table.RANGE]
        ends = {end_of(*map(int, name.split("-"))): home for name, home in moved.items()}
        ends |= {end_of(ANY, int(name)): home for name, home in ranges.items()}
        ways = {handle_of(Kind.IPC, end): home for end, home in ends.items()}
        for handle, home in ways.items():
            if self._told.get(handle) != home:
                self._porter.lead(handle, home.owner, 0, Lead.MOVES)
        for handle in self._told.keys() - ways.keys():
            self._porter.lead_nowhere(handle)
        self._told = ways
