# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi ls`: the running clusters with their nodes, and the stopped ones with their settings."""

from __future__ import annotations

import argparse
import time
from typing import Any

from ssi.cli.output import add_json, print_json, print_line
from ssi.cli.settings import render_settings
from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.nodes import fold_nodes
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.disks.kept import measure_disks
from ssi.host.cluster.losses import Loss
from ssi.host.cluster.requests import Status
from ssi.host.cluster.spec import ClusterPlace, list_kept, list_running
from ssi.host.far.placement import MAIN

NODE_HEADINGS = ("ID", "Node", "State", "Ring", "Quorate", "View", "Init", "Process")

WIDEST = 45
"""A longer list of nodes would break a line of 80 columns."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("-v", "--verbose", action="store_true", help="a line for each node")
    parser.add_argument(
        "-a", "--all", action="store_true", help="with --json: also the stopped clusters"
    )
    add_json(parser)


def _describe(place: ClusterPlace, state: str, answer: wire.Message) -> dict[str, Any]:
    # A supervisor of an older version does not send the last two fields.
    return {
        "id": place.id,
        "state": state,
        "started": answer.get("started"),
        "nodes": answer.get("nodes", []),
        "lost": answer.get("lost", []),
        "published": answer.get("published", []),
        **({"paused": answer["paused"]} if answer.get("paused") else {}),
    }


def _status(place: ClusterPlace) -> dict[str, Any]:
    try:
        return _describe(place, "running", ask(place, Status()))
    except SsiError as error:
        return _describe(place, f"crashed: {error}", {})


def _summarize(cluster: dict[str, Any]) -> tuple[object, ...]:
    numbers = [node["node"] for node in cluster["nodes"]]
    nodes = " ".join(map(str, numbers)) or "none"
    if len(nodes) > WIDEST:
        nodes = fold_nodes(numbers)
    if "paused" in cluster:
        nodes += f" ({cluster['paused']})"
    state, started = cluster["state"], cluster["started"]
    date = time.strftime("%b %d %Y, %H:%M:%S %Z", time.localtime(started)) if started else "-"
    return cluster["id"], nodes if state == "running" else state, date


def run(args: argparse.Namespace) -> int:
    """List the clusters."""
    running = list_running()
    clusters = [_status(place) for place in running]
    stopped = [place for place in list_kept() if place not in running]
    if args.json:
        print_json(clusters + [_describe(place, "stopped", {}) for place in stopped if args.all])
        return 0
    if clusters:
        _print_running(clusters, verbose=args.verbose)
    elif not stopped:
        print_line("No clusters have been found")
    if stopped:
        if clusters:
            print_line("")
        print_line("These clusters are stopped; `ssi start --again -c ID` starts one:")
        _print_stopped(stopped)
    return 0


def _print_stopped(places: list[ClusterPlace]) -> None:
    from ssi.cli.table import print_table  # noqa: PLC0415 - --json need not load rich

    rows = []
    for place in places:
        spec, size = place.read_spec(), f"{measure_disks(place.state) >> 20}M"
        count = len(list(place.snapshots.glob("[!.]*")))
        rows.append((place.id, "stopped", size, count, render_settings(spec) if spec else "?"))
    print_table(("ID", "State", "Size", "Snapshots", "Last settings"), rows)


def _print_running(clusters: list[dict[str, Any]], *, verbose: bool) -> None:
    from ssi.cli.table import print_table  # noqa: PLC0415 - --json need not load rich

    print_line("The following clusters have been found:")
    print_table(("ID", "Nodes", "Date started"), map(_summarize, clusters))
    if verbose:
        print_line("")
        is_spread = any(n.get("host", MAIN) != MAIN for one in clusters for n in one["nodes"])
        headings = *NODE_HEADINGS, *(["Host"] if is_spread else []), "Trouble"
        print_table(headings, _list_nodes(clusters, hosts=is_spread))
        if published := _list_published(clusters):
            print_line("")
            print_table(("ID", "Port", "Leads to"), published)
    _print_lost(clusters)


def _print_lost(clusters: list[dict[str, Any]]) -> None:
    """Print the nodes that died unexpectedly, and the command that restarts them."""
    for cluster in clusters:
        lost = [wire.load(Loss, row) for row in cluster["lost"]]
        if not lost:
            continue
        print_line("")
        for loss in lost:
            print_line(f"{cluster['id']}: {loss}")
        nodes = " ".join(str(loss.node) for loss in lost)
        print_line(f"`ssi add {cluster['id']} {nodes}` restarts the lost nodes")


def _list_nodes(clusters: list[dict[str, Any]], *, hosts: bool) -> list[tuple[object, ...]]:
    return [
        (
            cluster["id"],
            node["node"],
            node["state"],
            fold_nodes(node["ring"]),
            "yes" if node["quorate"] else "no",
            f"{node['view']}: {fold_nodes(node['members'])}",
            "*" if node["init_node"] == node["node"] else "",
            node["pid"],
            *([node.get("host", MAIN)] if hosts else []),
            node["trouble"],
        )
        for cluster in clusters
        for node in cluster["nodes"]
    ]


def describe_target(published: dict[str, Any]) -> str:
    """Return where a published port leads."""
    where = f"node{published['node']}" if published["node"] else "the cluster's address"
    return f"port {published['inner_port']} of {where}"


def _list_published(clusters: list[dict[str, Any]]) -> list[tuple[object, ...]]:
    return [
        (cluster["id"], one["port"], describe_target(one))
        for cluster in clusters
        for one in cluster["published"]
    ]
