# SPDX-License-Identifier: GPL-2.0-or-later
"""What the state machine asks of its driver."""

from __future__ import annotations

import logging

from ssi.common.hostmessages import Fenced
from ssi.common.tagged import Tagged
from ssi.common.wire import Value


class Launch(Value):
    """Start a kernel; `life.on_launched` or `life.on_launch_failed` follows."""

    node: int


class Kill(Value):
    """Kill a kernel; `life.on_ended` follows."""

    node: int


class Forget(Value):
    """Drop a dead node's lines, and give up its commands."""

    node: int


class Tell(Value):
    """Send a message on a node's host line, or an answer on its fence line."""

    node: int
    message: Tagged | Fenced


class TellCorosync(Value):
    """Send a packet to a node's corosync through the switch."""

    node: int
    packet: bytes


class KeepApart(Value):
    """Cut off each of these nodes, and no others; `starting.on_kept_apart` follows."""

    nodes: frozenset[int]


class ReportLoss(Value):
    """Tell users of a node that was lost unasked."""

    node: int
    why: str


class WriteLog(Value):
    """Write a line to the supervisor's log."""

    text: str
    level: int = logging.INFO


class Finish(Value):
    """End the cluster."""


Effect = Launch | Kill | Forget | Tell | TellCorosync | KeepApart | ReportLoss | WriteLog | Finish
