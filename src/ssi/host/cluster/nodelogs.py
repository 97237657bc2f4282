# SPDX-License-Identifier: GPL-2.0-or-later
"""The nodes' logs on the host, which are kept after a node's death."""

from __future__ import annotations

import contextlib
import re

from ssi.common.errors import ProtocolError
from ssi.common.hostmessages import Log
from ssi.common.logline import LogLine, now_us, split_text
from ssi.common.rotating import append
from ssi.host.cluster.member import Member
from ssi.host.cluster.spec import ClusterPlace

LIMIT = 8 << 20
"""Bytes of a node's log; twice that are kept."""


def append_log(place: ClusterPlace, log: Log, member: Member) -> None:
    """Append one line of a node to its log."""
    # The node uses the host's clock, so a time in the future is wrong.
    time_us = min(log.time, now_us())
    if not re.fullmatch("[a-z_]{1,16}", log.source):
        raise ProtocolError(f"field 'source' is {log.source!r:.60}")
    text = "".join(
        f"{LogLine(time_us, member.number, log.view, log.source, part)}\n"
        for part in split_text(log.text)
    )
    # A full disk or a deleted directory must not stop the cluster.
    with contextlib.suppress(OSError):
        append(place.node_log(member.number), text, LIMIT)
