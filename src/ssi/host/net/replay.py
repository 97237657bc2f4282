# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs the cluster's switch in virtual time, and replaces the uplinks."""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
from collections.abc import AsyncIterator

from ssi.host.net.switch import Switch, SwitchPort
from ssi.host.replay.simulation import Simulation
from ssi.host.replay.slices import SliceChannel


class _SwitchClock:
    """Gives the switch a slice whenever it has input, or a delayed frame is due."""

    def __init__(self, simulation: Simulation, channel: SliceChannel) -> None:
        self._simulation = simulation
        self._channel = channel
        self._alarms: set[int] = set()
        self._frames = 0
        self.is_over = False

    def run_slice(self) -> None:
        simulation, channel = self._simulation, self._channel
        if self.is_over:
            return
        channel.grant(simulation.now_ns, simulation.now_ns)
        try:
            channel.wait()
        except EOFError:  # `Switch` reports the loss
            self.is_over = True
            return
        state = channel.state
        if count := state.entries - self._frames:
            self._frames = state.entries
            simulation.record(
                state.digest.to_bytes(8),
                lambda: f"the nodes have sent {count} frames; hash {state.digest:016x}",
            )
        if state.wake_ns and state.wake_ns not in self._alarms:
            self._alarms.add(state.wake_ns)
            simulation.call_at(state.wake_ns, lambda: self._wake(state.wake_ns))

    def _wake(self, alarm_ns: int) -> None:
        self._alarms.remove(alarm_ns)
        self.run_slice()


@contextlib.asynccontextmanager
async def run_switch(simulation: Simulation) -> AsyncIterator[Switch]:
    """Run a switch in virtual time during the block."""
    loop = asyncio.get_running_loop()
    async with contextlib.AsyncExitStack() as stack:
        epoll = stack.enter_context(select.epoll())
        with contextlib.ExitStack() as theirs:
            channel = SliceChannel(simulation.replay.derive("switch"), theirs)
            stack.callback(channel.close)
            running = Switch.running(replay=(*channel.descriptors, epoll.fileno()))
            switch = await stack.enter_async_context(running)
        clock = _SwitchClock(simulation, channel)
        clock.run_slice()  # the switch adds its descriptors to `epoll`
        loop.add_reader(epoll, clock.run_slice)
        try:
            yield switch
        finally:
            loop.remove_reader(epoll)
            clock.is_over = True


@contextlib.asynccontextmanager
async def refuse_uplink(
    simulation: Simulation, switch: Switch, port: SwitchPort, name: str
) -> AsyncIterator[None]:
    """Discard what a node sends to its gateway during the block, and explain that once."""
    loop, (ours, theirs) = asyncio.get_running_loop(), socket.socketpair()
    note = (
        f"{name} has tried to reach the outside network or its name server; a replay has no "
        "uplink, because the peers run in real time"
    )

    def discard() -> None:
        if not ours.recv(1 << 16):
            loop.remove_reader(ours)
        elif note not in simulation.notes:
            simulation.notes.append(note)

    with ours:
        await switch.attach_stream(port, theirs)
        loop.add_reader(ours, discard)
        try:
            yield
        finally:
            loop.remove_reader(ours)
            await switch.detach_stream(port)
