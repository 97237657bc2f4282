# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters for your tests: real kernels, and faults for your software (docs/guide/testing.md)."""

from ssi.common.errors import NodeLost, SsiError
from ssi.host.cluster.client.job import CommandFailed, Job
from ssi.testing.cluster import Cluster
from ssi.testing.node import Node
from ssi.testing.waiting import wait_until

__all__ = ["Cluster", "CommandFailed", "Job", "Node", "NodeLost", "SsiError", "wait_until"]
