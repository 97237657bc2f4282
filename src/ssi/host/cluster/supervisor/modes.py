# SPDX-License-Identifier: GPL-2.0-or-later
"""The parts of the supervisor that differ between real time and a replay.

The supervisor chooses a Mode when it starts. No other code of the supervisor knows which one runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from pathlib import Path

from ssi.host.build import native
from ssi.host.cluster import date
from ssi.host.cluster.key import KEY_BYTES, read_key
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.net.published import Published
from ssi.host.net.replay import refuse_uplink, run_switch
from ssi.host.net.switch import Switch
from ssi.host.net.uplink import Uplink, uplinked
from ssi.host.nodes.driver import Runner
from ssi.host.replay.affinity import Affinity
from ssi.host.replay.loop import VirtualLoop
from ssi.host.replay.pace import Pace
from ssi.host.replay.settings import Replay
from ssi.host.replay.simulation import Simulation


class Mode:
    """The ordinary mode, which uses the host's clock, random numbers and network."""

    has_uplinks = True

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec
        self._place = ClusterPlace(spec.id)

    def make_loop(self) -> asyncio.AbstractEventLoop:
        """Return the supervisor's event loop."""
        return asyncio.new_event_loop()

    def read_key(self) -> bytes:
        """Return the cluster's key."""
        return read_key(self._place)

    def run_switch(self) -> AbstractAsyncContextManager[Switch]:
        """Run the cluster's switch during the block."""
        return Switch.running()

    def run_uplink(
        self, switch: Switch, uplink: Uplink, ports: Sequence[Published]
    ) -> AbstractAsyncContextManager[object]:
        """Run a node's uplink during the block."""
        return uplinked(switch, uplink, ports)

    def open_runner(self, cpus: int) -> Runner:
        """Return the runner for nodes with at most so many CPUs."""
        return self._spec.choose_driver().open_runner(cpus, native.program)

    def fix_chance(self, purpose: str) -> Replay | None:  # noqa: ARG002
        """Return the seed and the date for a tool that writes to a disk; None for real ones."""
        return None

    def serving(self, pid: int, *, takes_time: bool) -> AbstractContextManager[None]:  # noqa: ARG002
        """Serve a client's request during the block; raises SsiError."""
        return contextlib.nullcontext()


class _ReplayMode(Mode):
    has_uplinks = False

    def __init__(self, spec: ClusterSpec, replay: Replay) -> None:
        super().__init__(spec)
        self._replay = replay
        # The supervisor's exit closes the file, but does not flush it.
        trace = Path(replay.trace).open("w", buffering=1) if replay.trace else None  # noqa: SIM115
        self._simulation = Simulation(replay, trace.write if trace else None)
        self._pace = Pace(self._simulation, self._place.clock, Affinity().check)
        date.use_source(lambda: self._simulation.now_ns)

    def make_loop(self) -> asyncio.AbstractEventLoop:
        return VirtualLoop(self._simulation, self._pace.idle)

    def read_key(self) -> bytes:
        return random.Random(self._replay.derive("key")).randbytes(KEY_BYTES)

    def run_switch(self) -> AbstractAsyncContextManager[Switch]:
        return run_switch(self._simulation)

    def run_uplink(
        self,
        switch: Switch,
        uplink: Uplink,
        ports: Sequence[Published],  # noqa: ARG002 - the start has refused them
    ) -> AbstractAsyncContextManager[object]:
        name = self._spec.names.name(uplink.port.node)
        return refuse_uplink(self._simulation, switch, uplink.port, name)

    def open_runner(self, cpus: int) -> Runner:  # noqa: ARG002
        return self._spec.choose_driver().open_replay_runner(self._simulation)

    def fix_chance(self, purpose: str) -> Replay | None:
        return Replay(self._replay.derive(purpose), self._simulation.now_ns)

    def serving(self, pid: int, *, takes_time: bool) -> AbstractContextManager[None]:
        return self._pace.serving(pid, takes_time=takes_time)


def choose_mode(spec: ClusterSpec) -> Mode:
    """Return the mode of a cluster."""
    return _ReplayMode(spec, spec.replay) if spec.replay else Mode(spec)
