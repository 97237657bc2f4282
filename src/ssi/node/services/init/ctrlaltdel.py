# SPDX-License-Identifier: GPL-2.0-or-later
"""Ctrl-Alt-Del: the kernel sends SIGINT to busybox's init, PID 1, which sends SIGINT to ssid."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from pathlib import Path

from ssi.node.cluster.cluster import Cluster
from ssi.node.services.init.jobs import Jobs

logger = logging.getLogger(__name__)

PID = Path("/run/ssi/ssid.pid")


async def follow_keys(cluster: Cluster, jobs: Jobs) -> None:
    """Run the ctrlaltdel entries whenever the keys are pressed on this node, until cancelled."""
    node, pressed = cluster.node, asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, pressed.set)
    PID.write_text(f"{os.getpid()}\n")
    while True:
        await pressed.wait()
        pressed.clear()
        entries = [
            entry
            for entry in cluster.state.init.entries
            if entry.action == "ctrlaltdel" and (entry.is_of_cluster or entry.is_for(node, node))
        ]
        logger.info("ctrl-alt-del: %d entries", len(entries))
        for entry in entries:
            key = f"ctrlaltdel.{entry.id}"
            await jobs.run_entry(key, entry)
            jobs.forget(key)
