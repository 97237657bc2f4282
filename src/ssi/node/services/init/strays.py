# SPDX-License-Identifier: GPL-2.0-or-later
"""Ends the processes of an entry or a service that have outlived the node that started them."""

from __future__ import annotations

import dataclasses

from ssi.node.cluster.cluster import Cluster
from ssi.node.process.lineages import Choice, Lineages
from ssi.node.services.init.plan import Task, lineage_of


async def end_strays(cluster: Cluster, lineages: Lineages, task: Task, *, timeout_s: float) -> None:
    """End the processes of `task` on all nodes, except those of other nodes that are to run it."""
    view, entry = cluster.state.view, task.entry
    meant = {node for node in view.members if entry.is_for(node, view.init_node)}
    spared = tuple(sorted(meant - {cluster.node}))
    choice = Choice(lineage_of(entry.id), floats=not task.is_service, spared=spared)
    # A package's installation may have started the service here a moment ago.
    here = dataclasses.replace(choice, spared=(*choice.spared, cluster.node))
    choices = {**lineages.everywhere(choice), cluster.node: here}
    await lineages.end(choices, f"entry {entry.id}", timeout_s=timeout_s)
