# SPDX-License-Identifier: GPL-2.0-or-later
"""Attach this terminal to a node's console.

Press Ctrl-] to detach; this does not affect the node. If the node reboots, the
command attaches again.
"""

from __future__ import annotations

import argparse
import sys
import time

from ssi.cli.output import talk
from ssi.cli.request import cluster_option, list_nodes, read_node, require_node
from ssi.common.errors import NodeLost
from ssi.host.cluster.client.attach import attach_console
from ssi.host.cluster.spec import ClusterPlace, choose_running

REBOOT_S = 180.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument("node", metavar="NODE")


def run(args: argparse.Namespace) -> int:
    """Attach to the console until the user detaches or the node dies."""
    node, place = read_node(args.node, args.cluster), choose_running(args.cluster)
    name = place.read_names().name(node)
    require_node(place, node)
    if sys.stdin.isatty():
        talk(f"Connected to the console of {name}; press Ctrl-] to detach")
    while (end := attach_console(place, node)).lost:
        if not end.reboots:
            if sys.stdin.isatty():
                talk("")  # the node may have stopped in the middle of a line
            raise NodeLost(f"{name} has stopped")
        talk(f"\n{name} is rebooting")
        _wait_up(place, node)
    if sys.stdin.isatty():
        talk(f"\nDetached from {name}")
    return 0


def _wait_up(place: ClusterPlace, node: int) -> None:
    """Wait until a rebooting node runs again; raises SsiError on timeout."""
    until = time.monotonic() + REBOOT_S
    while node not in list_nodes(place):
        if time.monotonic() > until:
            raise NodeLost(f"node{node} did not come back after its reboot")
        time.sleep(0.5)  # the supervisor notifies only attached clients
