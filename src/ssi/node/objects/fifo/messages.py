# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests between a FIFO's home (pipes.py) and the nodes with its ends (ends.py)."""

from __future__ import annotations

from typing import Annotated

from ssi.common.wire import Word
from ssi.node.cluster.ics.ics import Request
from ssi.node.porter.opened import Opened, RequestNumber

EndNumber = Annotated[int, range(1, 2**63)]


class OpenFifo(Request[Opened | None], kind="fifo-open"):
    """Opens a FIFO at its home, and waits as open(2) does; None if the pipe is not there."""

    number: RequestNumber
    name: str
    flags: Word


class CancelOpen(Request[None], kind="fifo-cancel"):
    """Interrupts a pending OpenFifo."""

    number: RequestNumber


class ListEnds(Request[list[tuple[EndNumber, Word]]], kind="fifo-ends"):
    """Asks a node for the serial and flags of each of its ends, for the heir of a dead home."""

    name: str
    boot: str


class AttachEnds(Request[list[EndNumber]], kind="fifo-attached"):
    """Gives ends their new home; the answer has the ends that were closed meanwhile."""

    boot: str
    ends: list[tuple[EndNumber, EndNumber]]
    """Each end's serial, and its number at the new home."""
