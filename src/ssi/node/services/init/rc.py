# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts and ends the distribution's services on this node, by their scripts in /etc/init.d.

One script runs at a time, in order. A node holds a service, in the replicated state, from before
the start until after the end of its processes:
the next node to run the service waits for the release.
"""

from __future__ import annotations

import asyncio
import dataclasses

from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.services import PREFIX, Claim, Hold, Release, is_free
from ssi.node.process.lineages import Choice, Lineages
from ssi.node.services.init.jobs import PATH, Jobs
from ssi.node.services.init.plan import Task, lineage_of, list_tasks

END_S = 30.0
"""From SIGTERM to SIGKILL, for the processes that a service's script has left."""

ENVIRONMENT = {
    "PATH": PATH, "LANG": "C.UTF-8", "TERM": "linux", "SSI_PROC": "local",
}  # fmt: skip

# SSI_PROC: some scripts look for their daemon by name, and must not find another node's daemon.
# The lock keeps out a script that a user has called. The script's output goes to the node's syslog
# through a file: a daemon that keeps its output open would have a pipe's reader wait for ever.
SCRIPT = """\
[ -x "/etc/init.d/$1" ] || exit 0
said=/run/rc.$1.said
flock -o "/run/rc.$1" /usr/lib/ssi/runservice "/etc/init.d/$1" "$2" </dev/null >"$said" 2>&1
status=$?
[ ! -s "$said" ] || logger -t "$1" -f "$said" 2>/dev/null
rm -f "$said"
exit $status
"""


def choose_own(cluster: Cluster, name: str) -> Choice:
    """Return the processes of service `name`, except those that other living nodes have started."""
    others = cluster.state.view.alive - {cluster.node}
    return Choice(lineage_of(PREFIX + name), spared=tuple(sorted(others)))


class Rc:
    """This node's part in the distribution's services."""

    def __init__(self, cluster: Cluster, jobs: Jobs, lineages: Lineages) -> None:
        self._cluster = cluster
        self._jobs = jobs
        self._lineages = lineages
        self._turn = asyncio.Lock()

    def find_held(self) -> set[str]:
        """Return the services that this node holds, including holds of an earlier ssid."""
        holders = self._cluster.state.services.holders
        return {claim.service for claim in holders if claim == self._claim(claim.service)}

    def _claim(self, name: str) -> Claim:
        return Claim(name, self._cluster.node, self._cluster.boot)

    async def hold(self, key: str, task: Task) -> None:
        """Start the service of `task`, and hold it until cancelled."""
        name = task.entry.command
        if name not in self.find_held():
            self._cluster.propose(Hold(self._claim(name)))
        await self._cluster.changes.wait_for(lambda: self._may_start(task))
        if task.is_exclusive and key not in self._jobs.find():
            await self.end_strays(task, timeout_s=END_S)
        async with self._turn:
            await self._run(key, name, "start")
        await asyncio.Event().wait()

    async def end_strays(self, task: Task, *, timeout_s: float) -> None:
        """End the processes of a service or an entry that have outlived the node that started them.

        The processes of other nodes that are to run `task` stay.
        """
        own, view, entry = self._cluster.node, self._cluster.state.view, task.entry
        meant = {node for node in view.members if entry.is_for(node, view.init_node)}
        spared = tuple(sorted(meant - {own}))
        choice = Choice(lineage_of(entry.id), floats=not task.is_service, spared=spared)
        # A package's installation may have started the service here a moment ago.
        here = dataclasses.replace(choice, spared=(*spared, own))
        choices = {**self._lineages.everywhere(choice), own: here}
        await self._lineages.end(choices, f"entry {entry.id}", timeout_s=timeout_s)

    def _may_start(self, task: Task) -> bool:
        state = self._cluster.state
        held = task.entry.command in self.find_held()
        # inittab.ssi may have given the service to further nodes since the task began.
        return held and any(
            now.key == task.key and is_free(state.services, now.entry, state.view)
            for now in list_tasks(state, self._cluster.node)
        )

    async def end(self, name: str) -> None:
        """Stop and release the service."""
        key = f"end.{name}"
        async with self._turn:
            await self._run(key, name, "stop")
        # The script may be gone with its package, or may have run out of time.
        here = {self._cluster.node: choose_own(self._cluster, name)}
        await self._lineages.end(here, f"service {name}", timeout_s=END_S)
        self._jobs.forget(key)
        self._cluster.propose(Release(self._claim(name)))

    async def _run(self, key: str, name: str, action: str) -> None:
        argv = ["/bin/sh", "-c", SCRIPT, "rc", name, action]
        await self._jobs.run_script(key, argv, ENVIRONMENT, f"service {name}: {action}")
