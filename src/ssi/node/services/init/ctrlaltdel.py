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


class CtrlAltDel:
    """Runs the ctrlaltdel entries on the node where the keys were pressed."""

    def __init__(self, cluster: Cluster, jobs: Jobs) -> None:
        self._cluster = cluster
        self._jobs = jobs
        self._pressed = asyncio.Event()

    async def run(self) -> None:
        """Run the entries each time, until cancelled."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, self._pressed.set)
        PID.write_text(f"{os.getpid()}\n")
        while True:
            await self._pressed.wait()
            self._pressed.clear()
            await self._run_entries()

    async def _run_entries(self) -> None:
        node = self._cluster.node
        entries = [
            entry
            for entry in self._cluster.state.init.entries
            if entry.action == "ctrlaltdel" and (entry.is_of_cluster or entry.is_for(node, node))
        ]
        logger.info("ctrl-alt-del: %d entries", len(entries))
        for entry in entries:
            key = f"ctrlaltdel.{entry.id}"
            await self._jobs.run_entry(key, entry)
            self._jobs.forget(key)
