# SPDX-License-Identifier: GPL-2.0-or-later
"""The names that the host and the nodes' programs share."""

from pathlib import Path

USER = "soak"
SHARED = Path("/srv/soak")
END = SHARED / "end"
"""Ends the waiting processes that a failed operation has left."""
RUNTIMES = SHARED / "runtimes"
"""A file for each runtime: the command of its program, and then the output on one node."""
ADDRESS, PORT = "192.168.50.200", 7000

LOG = Path("/run/node/soak/log")
"""In the node's own memory: logging works while the root stands still, and pins the workers."""
STOP = Path("/run/node/soak/stop")
STOPPED = Path("/run/node/soak/stopped")
