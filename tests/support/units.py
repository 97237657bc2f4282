# SPDX-License-Identifier: GPL-2.0-or-later
"""Units without files."""

from __future__ import annotations

from ssi.node.services.units.syntax import parse_unit
from ssi.node.services.units.unit import Unit


def make_unit(*lines: str, name: str = "a.service") -> Unit:
    """Return a unit whose lines begin in the section of its kind."""
    text = "\n".join((f"[{name.rpartition('.')[2].capitalize()}]", *lines, ""))
    return Unit(name, (f"/{name}",), {key: tuple(its) for key, its in parse_unit(text).items()})
