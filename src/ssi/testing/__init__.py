# SPDX-License-Identifier: GPL-2.0-or-later
"""Start clusters of virtual nodes from Python tests, and inject faults into your software.

With pytest, the fixture `ssi_cluster` provides a running Cluster. For an
introduction with examples, see docs/guide/testing.md.
"""

from ssi.common.errors import NodeLost, SsiError
from ssi.host.cluster.client.job import CommandFailed, Job
from ssi.host.replay.settings import ReplayError
from ssi.testing.blocks import FaultWarning
from ssi.testing.cluster import Cluster
from ssi.testing.connection import Connection
from ssi.testing.node import Node
from ssi.testing.runs import ReplayWarning
from ssi.testing.schedule import Schedule
from ssi.testing.tasks import Task
from ssi.testing.waiting import wait_until

__all__ = [
    "Cluster",
    "CommandFailed",
    "Connection",
    "FaultWarning",
    "Job",
    "Node",
    "NodeLost",
    "ReplayError",
    "ReplayWarning",
    "Schedule",
    "SsiError",
    "Task",
    "wait_until",
]
