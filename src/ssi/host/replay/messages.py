# SPDX-License-Identifier: GPL-2.0-or-later
"""The messages on the socket through which a test lets virtual time pass.

The test's first packet carries an epoll descriptor, which is readable whenever the supervisor has
sent something that the test is waiting for. Each later packet is an Advance. The supervisor answers
all with Reached, once it has handled everything that the test has sent on its other connections.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.wire import Natural, Record

PACKET = 1 << 16


class Advance(Record):
    """Run the cluster until the test has something to read, or until this time."""

    until_ns: Natural
    action: str = ""
    """What the test has just done, for the trace."""


class Reached(Record):
    """The cluster stands still again."""

    now_ns: Natural
    digest: str
    failure: str = ""
    """Why the run cannot continue."""
    notes: Sequence[str] = ()
    """New remarks for the report of a failed test."""
