# SPDX-License-Identifier: GPL-2.0-or-later
"""What the unit tests of /proc share."""

from types import SimpleNamespace

from ssi.node.process.lifecycle.transit import Transit


def make_locator(node=1, **fields):
    """Return a node's knowledge of processes: by default, none has a ghost or moves."""
    plain = {
        "hidden": set(),
        "restoring": set(),
        "terminals": {},
        "bodies": SimpleNamespace(arriving=[]),
        "on_freeze": [],
        "on_outcome": [],
        "on_move": [],
        "is_ghost": lambda _: False,
        "transit_of": lambda _: Transit.NONE,
        "find": lambda pid: pid >> 15,
    }
    return SimpleNamespace(node=node, **plain | fields)
