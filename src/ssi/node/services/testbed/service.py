# SPDX-License-Identifier: GPL-2.0-or-later
"""The orders of the host's testers and debuggers: faults, ssid's tasks, the date after a pause."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from pathlib import Path
from typing import Any

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.hostmessages import Inject, ListTasks, NodeFaults, OrderReply, Resumed
from ssi.node.base.hostline import HostLine
from ssi.node.base.smallfiles import replace_file
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.clocks import Clocks, step_clock
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import NodeState
from ssi.node.services.testbed import freezer
from ssi.node.services.testbed.disk import map_disk
from ssi.node.services.testbed.stacks import render_stacks

RECORD = Path("/run/ssi/faults.json")
"""The faults in force, for a restarted ssid."""


class TestBed:
    """Carries out the orders. None of them needs the root."""

    def __init__(self, data_disk: str, host: HostLine, cluster: Cluster, clocks: Clocks) -> None:
        self._data_disk = data_disk
        self._host = host
        self._node = cluster.node
        self._clocks = clocks
        self._tasks = Tasks()
        self._changing = asyncio.Lock()
        saved = wire.decode(RECORD.read_bytes()) if RECORD.exists() else {}
        self._faults = wire.load(NodeFaults, saved)
        clocks.skew_s = self._faults.skew_s
        host.on(Inject, self._on_inject)
        host.on(ListTasks, lambda order: host.send(OrderReply(order.serial, render_stacks())))
        host.on(Resumed, lambda message: step_clock(message.paused_s))
        cluster.on_change.append(self._on_change)

    def _on_inject(self, order: Inject) -> None:
        self._tasks.spawn(self._inject(order))

    def _on_change(self, _: State, now: State) -> None:
        """Heal a node that leaves: its services must be able to stop."""
        if self._faults != NodeFaults() and (
            now.init.is_going_down or now.view.state_of(self._node) is NodeState.SHUTDOWN
        ):
            self._tasks.spawn(self._change(NodeFaults()))

    async def _inject(self, order: Inject) -> None:
        before = self._faults
        try:
            await self._change(order.faults)
        except (OSError, SsiError) as error:
            # The host takes a failed order for not carried out at all.
            with contextlib.suppress(OSError, SsiError):
                await self._change(before)
            self._host.send(OrderReply(order.serial, str(error), failed=True))
        else:
            self._host.send(OrderReply(order.serial))

    async def _change(self, new: NodeFaults) -> None:
        async with self._changing:
            old = self._faults
            if new.skew_s != old.skew_s:
                step_clock(new.skew_s - old.skew_s)
                self._clocks.skew_s = new.skew_s
                self._note(skew_s=new.skew_s)
            if (new.disk_fails, new.disk_delay_ms) != (old.disk_fails, old.disk_delay_ms):
                await asyncio.to_thread(map_disk, self._data_disk, new)
                self._note(disk_fails=new.disk_fails, disk_delay_ms=new.disk_delay_ms)
            if new.paused and not old.paused:
                await freezer.freeze()
            elif old.paused and not new.paused:
                freezer.thaw()
            self._note(paused=new.paused)

    def _note(self, **changes: Any) -> None:  # noqa: ANN401
        self._faults = dataclasses.replace(self._faults, **changes)
        replace_file(RECORD, wire.encode(self._faults))
