# SPDX-License-Identifier: GPL-2.0-or-later
"""What the supervisor tells a client that waits for its answer."""

from __future__ import annotations

from ssi.common.tagged import Tagged


class Remark(Tagged, kind="notice"):
    """A line for the user."""

    text: str


class BootProgress(Tagged, kind="phase"):
    """A node's boot has come further."""

    node: int
    phase: str
