# SPDX-License-Identifier: GPL-2.0-or-later
"""The client's errors, in the words that tests get."""

from __future__ import annotations

import socket
from pathlib import Path

from ssi.common.errors import NodeLost
from ssi.host.cluster.connection import open_control


def reach_running(control: Path) -> socket.socket:
    """Return a connection to the supervisor, or raise NodeLost."""
    try:
        return open_control(control)
    except OSError as error:
        raise NodeLost(f"the cluster is not running ({error.strerror})") from error
