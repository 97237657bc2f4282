# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's part of /devfs."""

from __future__ import annotations

import asyncio
from pathlib import Path

from ssi.node.asking import Asking
from ssi.node.devfs import own
from ssi.node.devfs.ends import Ends
from ssi.node.devfs.inodes import Inodes
from ssi.node.devfs.own import Own
from ssi.node.devfs.tree import Tree
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher
from ssi.node.proc.mount import DEVICES, open_channel
from ssi.node.process.device import Device


class Devices:
    """Shows the devices of all nodes here, and answers other nodes about this node's devices."""

    def __init__(
        self, ics: Ics, launcher: Launcher, asking: Asking, device: Device, shown: asyncio.Event
    ) -> None:
        """`shown` is set when there is a /devfs."""
        self._launcher = launcher
        inodes = Inodes()
        self._tree = Tree(inodes, asking, ics, self._find_root)
        self._shown = shown
        device.serve_foreign(Ends(inodes, device.porter, asking))
        ics.serve(own.QUESTION, Own(self._find_root).answer)

    def _find_root(self) -> Path:
        """Return the path by which ssid reaches the userland's /dev."""
        return Path(f"/proc/{self._launcher.pid}/root/dev")

    async def run(self) -> None:
        """Take part, once the root is mounted, until cancelled."""
        channel = await open_channel(self._launcher, DEVICES)
        self._shown.set()  # waiters must also wake if there is no /devfs
        if channel:
            await channel.run(self._tree.answer)
