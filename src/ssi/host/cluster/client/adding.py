# SPDX-License-Identifier: GPL-2.0-or-later
"""Boots additional nodes in a running cluster."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TextIO

from ssi.common.errors import SsiError
from ssi.host.cluster.answers import NodesBooted
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.disks.space import describe_shortage
from ssi.host.cluster.requests import Add, AddOn
from ssi.host.cluster.spec import ClusterPlace


def add_nodes(
    place: ClusterPlace,
    nodes: Sequence[int],
    host: str | None = None,
    remarks: TextIO | None = None,
) -> NodesBooted:
    """Boot `nodes` on `host`, or each on its former host; return when they are up."""
    # The supervisor checks its own memory and limits, which may differ from ours.
    if shortage := describe_shortage(place.state):
        raise SsiError(shortage, hint="free some space; a node writes to its disks as it boots")
    ssh_agent = os.environ.get("SSH_AUTH_SOCK")
    return ask(place, AddOn(nodes, ssh_agent, host) if host else Add(nodes, ssh_agent), remarks)
