# SPDX-License-Identifier: GPL-2.0-or-later
"""Shut down a cluster, or some of its nodes.

If you stop only some nodes, each is drained first, but is not left cordoned.
The command lists the processes that cannot migrate; they are terminated with
their node. A node that has not left within the timeout is killed. The exit
status is 1 if one of the nodes that you listed was killed.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import time
from collections.abc import Collection

from ssi.cli.output import add_json, print_json, print_line, talk
from ssi.cli.request import cluster_option, list_nodes, require_node, split_cluster, take_cluster
from ssi.common.errors import NodeLost, SsiError, TimedOut, UsageError
from ssi.common.nodes import fold_nodes
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.client.processes import list_ready
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.client.stopping import CLUSTER_S, stop_cluster
from ssi.host.cluster.requests import GetStatus, Remove
from ssi.host.cluster.spec import ClusterPlace, choose_running
from ssi.host.remote.placement import MAIN
from ssi.host.syscalls import memfd_create

PER_NODE_S = 4
"""The time for each node: they leave one by one, and each causes a lock recovery on all others."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.usage = "ssi stop [-h] [-c CLUSTER] [-t S] [--json] [CLUSTER] [NODE]..."
    cluster_option(parser)
    parser.add_argument("words", metavar="[CLUSTER] [NODE]", nargs="*")
    parser.add_argument(
        "-t",
        "--timeout",
        metavar="S",
        help=f"kill the nodes that have not left after S seconds (default for the entire "
        f"cluster: {PER_NODE_S} s per node, but at least {CLUSTER_S} s; default for one node: "
        "120 s after its services have stopped)",
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Stop the cluster or the nodes; return when all their processes have ended."""
    if args.timeout and not re.fullmatch("[0-9]{1,4}", args.timeout):
        raise UsageError(f"{args.timeout!r} is not a number of seconds")
    cluster, words = take_cluster(args.words, args.cluster)
    place = choose_running(cluster)
    nodes = split_cluster(words, cluster)[1] if words else []
    for node in nodes:
        require_node(place, node)
    some = nodes and set(nodes) < list_nodes(place)
    if some:
        what = f"Node {fold_nodes(nodes)} of cluster {place.id}"
        killed, ended = _stop_nodes(place, nodes, args.timeout and float(args.timeout))
    else:
        what = f"Cluster {place.id}"
        timeout_s = args.timeout or max(CLUSTER_S, PER_NODE_S * len(list_nodes(place)))
        killed, ended = stop_cluster(place, timeout_s=int(timeout_s)), []
    if killed:
        talk(f"killed node {fold_nodes(killed)}, which did not shut down in time")
    if args.json:
        print_json({"id": place.id, "nodes": nodes, "killed": killed, "ended": ended})
    else:
        print_line(f"{what} has been stopped")
    return 1 if some and killed else 0


def _shut_down(
    place: ClusterPlace, node: int, by: int, timeout_s: float | None
) -> tuple[int, list[object]]:
    """Shut `node` down from the node `by`; return the status and the terminated processes."""
    argv = ["clusternode_shutdown", "--json", str(node)]
    with os.fdopen(memfd_create("ended"), "rb") as output:
        manner = Manner(input=False, timeout_s=timeout_s, streams=(0, output.fileno(), 2))
        try:
            status = run_command(place, by, argv, manner)
        except TimedOut as error:
            return error.exit_status, []
        output.seek(0)
        return status, json.loads(output.read() or "{}").get("ended", [])


def _power_off(place: ClusterPlace, nodes: Collection[int], timeout_s: float) -> list[int]:
    """Stop standalone nodes; return those that had to be killed."""
    until_s = time.monotonic() + timeout_s
    for node in nodes:
        with contextlib.suppress(NodeLost, TimedOut):
            run_command(place, node, ["poweroff"], Manner(input=False, timeout_s=timeout_s))
    while (late := sorted(list_nodes(place).intersection(nodes))) and time.monotonic() < until_s:
        time.sleep(0.1)
    for node in late:
        with contextlib.suppress(NodeLost):
            ask(place, Remove([node]))
    return late


def _stop_nodes(
    place: ClusterPlace, nodes: Collection[int], timeout_s: float | None
) -> tuple[list[int], list[object]]:
    """Stop some nodes; return the nodes that had to be killed, and the terminated processes."""
    cluster = ask(place, GetStatus())
    if not cluster.kind.shares_processes:  # no other node could take over
        return _power_off(place, nodes, timeout_s or 120), []
    staying = (row for row in cluster.nodes if row.node not in nodes)
    if all(row.host != MAIN for row in staying):
        raise SsiError(
            "no node on this host would be left to serve the root file system",
            hint=f"first add one with `ssi add NODE --host {MAIN}`",
        )
    killed, ended = [], []
    for node in nodes:
        others = [other for other in list_ready(place) if other not in nodes]
        if not others:
            raise SsiError(
                "no other node is up to take over the work",
                hint="to stop the entire cluster, run `ssi stop` without a node",
            )
        status, its = _shut_down(place, node, others[0], timeout_s)
        ended += its
        if status == TimedOut.exit_status or (status and node not in list_nodes(place)):
            killed.append(node)
        elif status:
            raise SsiError(
                f"node{node} could not be stopped", hint="`ssi rm` kills a node without a shutdown"
            )
        # A node that has left may not have powered off yet.
        with contextlib.suppress(NodeLost):
            ask(place, Remove([node]))
    return killed, ended
