# SPDX-License-Identifier: GPL-2.0-or-later
"""The registered programs, in a file of the root: the cluster's next life begins with the file.

Only the init node writes the file, each time that a program is registered or deregistered.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.base.smallfiles import read_bytes
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Keepalive, Load, Saved
from ssi.node.cluster.state.slots import Mode
from ssi.node.userland.root import SYSROOT

logger = logging.getLogger(__name__)

FILE = "etc/keepalive.d/keepalive.data"
AGAIN_S = 5.0
VERSION = 1


def render_record(keepalive: Keepalive) -> Message:
    """Return the part of the state that outlives the cluster: without the slots' present nodes."""
    mode = Mode.ON if keepalive.mode is Mode.QUIESCED else keepalive.mode
    slots = [{"number": slot.number, "program": slot.program} for slot in keepalive.slots]
    return {
        "version": VERSION, "mode": mode, "most": keepalive.most, "slots": slots,
        "programs": keepalive.programs,
    }  # fmt: skip


def parse_record(data: bytes) -> Keepalive:
    """Return the state that render_record has written, or raise ProtocolError."""
    message = wire.decode(data)
    if message.get("version") != VERSION:
        raise ProtocolError(f"version {message.get('version')!r:.40}, not {VERSION}")
    return wire.load(Keepalive, message)


def _read(path: Path) -> Keepalive:
    try:
        return parse_record(read_bytes(path))
    except FileNotFoundError:
        return Keepalive()
    except ProtocolError as error:
        bad = path.with_suffix(".bad")
        path.rename(bad)
        logger.error(
            "/%s: %s: nothing is registered; the file is kept as %s", FILE, error, bad.name
        )
        return Keepalive()


def _write(path: Path, message: Message) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_suffix(".new")
    with partial.open("wb") as file:
        file.write(wire.encode(message))
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)


class Record:
    """Reads the file once in the life of the cluster, and writes the file."""

    def __init__(self, cluster: Cluster, root: Path = SYSROOT) -> None:
        self._cluster = cluster
        self._path = root / FILE

    def _is_due(self) -> bool:
        state = self._cluster.state
        if state.view.init_node != self._cluster.node:
            return False
        return not state.keepalive.revision or state.keepalive.saved < state.keepalive.revision

    async def run(self) -> None:
        """Serve until cancelled."""
        while True:
            await self._cluster.changes.wait_for(self._is_due)
            try:
                await self._serve(self._cluster.state.keepalive)
            except OSError as error:
                logger.error("/%s: %s", FILE, error.strerror)
                await asyncio.sleep(AGAIN_S)

    async def _serve(self, keepalive: Keepalive) -> None:
        if not keepalive.revision:
            self._cluster.propose(Load(await by_own_thread(lambda: _read(self._path))))
            await self._wait_for(lambda now: bool(now.revision))
            return
        await by_own_thread(lambda: _write(self._path, render_record(keepalive)))
        self._cluster.propose(Saved(keepalive.revision))
        await self._wait_for(lambda now: now.saved >= keepalive.revision)

    async def _wait_for(self, true: Callable[[Keepalive], bool]) -> None:
        await self._cluster.changes.wait_for(lambda: true(self._cluster.state.keepalive))
