# SPDX-License-Identifier: GPL-2.0-or-later
"""Configures and starts dlm_controld on this node, and waits for the kernel's DLM."""

from __future__ import annotations

from pathlib import Path

from ssi.common.errors import TimedOut
from ssi.node.base.processes import find_process, start_process
from ssi.node.base.waiting import wait_until

CONFIG = Path("/etc/dlm/dlm.conf")
COMMS = Path("/sys/kernel/config/dlm/cluster/comms")
LOCKSPACES = Path("/sys/kernel/dlm")


def render_config() -> str:
    """Return dlm.conf: every death is confirmed by the host before anything is recovered."""
    return (
        "enable_fencing=1\n"
        # Members that never mounted have nothing to recover.
        "enable_startup_fencing=0\n"
        # A confirmed kill is stronger than a vote: even the last of three nodes may ask for a kill.
        "enable_quorum_fencing=0\n"
        # But no lockspace starts without quorum: this rule covers the moment between a joiner's
        # admission and its mount, in which the network may fail.
        "enable_quorum_lockspace=1\n"
        "post_join_delay=0\n"
        "enable_concurrent_fencing=1\n"
        # The reader of /dev/log may be waiting for the root file system.
        "enable_syslog=0\n"
        # The helper process only runs LVM's commands, and writes to syslog.
        "enable_helper=0\n"
        "fence_all /sbin/queue-fence\n"
    )


def start_dlm() -> int:
    """Start dlm_controld unless it runs; return its PID."""
    pid = find_process("dlm_controld")
    if pid:
        return pid
    CONFIG.write_text(render_config())
    return start_process(["dlm_controld", "--foreground"])


async def wait_ready(node: int, *, timeout_s: float) -> None:
    """Wait until the kernel's DLM knows this node's address.

    An earlier mount fails with "no local IP address has been set". configfs sends no events, so
    this function polls.
    """
    path = COMMS / str(node) / "local"

    def known() -> bool:
        return path.exists() and path.read_text().strip() == "1"

    if not await wait_until(known, timeout_s=timeout_s):
        raise TimedOut("dlm_controld did not give the kernel a node address")


def has_lockspace() -> bool:
    """Return whether this kernel may hold locks."""
    return LOCKSPACES.exists() and any(LOCKSPACES.iterdir())
