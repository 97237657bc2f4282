# SPDX-License-Identifier: GPL-2.0-or-later
"""rc.nodeup and rc.nodedown: run by the init node for each node that has come or is lost.

The scripts run one after the other, in the order of the view's transitions. The init node records
that a script has finished. If the init node dies before that, the next init node runs the script
again: SSI_EVENT is the event's number.
"""

from __future__ import annotations

import logging

from ssi.common.errors import TimedOut
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.init import Phase
from ssi.node.cluster.state.inittab import BEFORE
from ssi.node.cluster.state.view import Event, EventDone, NodeState
from ssi.node.services.init.jobs import Jobs
from ssi.node.services.init.plan import is_through

logger = logging.getLogger(__name__)

PREFIX = "event."
COMMIT_S = 10.0

SCRIPT = '[ ! -x "$0" ] || exec "$0" "$1"'


class Events:
    """Runs the scripts while this node is the init node."""

    def __init__(self, cluster: Cluster, jobs: Jobs) -> None:
        self._cluster = cluster
        self._jobs = jobs

    async def run(self) -> None:
        """Run the scripts until cancelled."""
        await self._cluster.wait_known()
        await self._jobs.wait_known()
        self._forget_others()
        while True:
            await self._cluster.changes.wait_for(lambda: self._next() is not None)
            if event := self._next():
                await self._handle(event)

    def _next(self) -> Event | None:
        """Return the next event, if this node has to run its script."""
        state = self._cluster.state
        if not state.view.events or not state.init.level:
            return None
        ours = state.view.init_node == self._cluster.node
        going = state.init.shutdown and state.init.shutdown.phase is not Phase.PLANNED
        if not ours or going or not is_through(state, actions=BEFORE):
            return None
        return state.view.events[0]

    def _forget_others(self) -> None:
        """Forget the jobs of events whose end the previous ssid has recorded already."""
        left = {_key(event) for event in self._cluster.state.view.events}
        for key in self._jobs.find():
            if key.startswith(PREFIX) and key not in left:
                self._jobs.forget(key)

    async def _handle(self, event: Event) -> None:
        if event.kind == "nodedown":
            self._cluster.set_state(event.node, NodeState.UCLEANUP, "rc.nodedown runs")
        await self._run_script(event)
        try:
            await self._cluster.commit(EventDone(event.number), timeout_s=COMMIT_S)
        except TimedOut as error:
            # Cluster repeats the operation until it is applied; other nodes need not know yet.
            logger.warning("%s", error)
            await self._cluster.changes.wait_for(lambda: self._next() != event)
        if event.kind == "nodedown":
            self._cluster.set_state(event.node, NodeState.DOWN, "rc.nodedown has run")
        self._jobs.forget(_key(event))

    async def _run_script(self, event: Event) -> None:
        script = f"/etc/rc.d/rc.{event.kind}"
        environment = {
            **self._jobs.environment, "SSI_EVENT": str(event.number),
            "SSI_VIEW": str(self._cluster.state.view.number),
        }  # fmt: skip
        argv = ["/bin/sh", "-c", SCRIPT, script, str(event.node)]
        await self._jobs.run_script(_key(event), argv, environment, f"{script} {event.node}")


def _key(event: Event) -> str:
    return f"{PREFIX}{event.number}"
