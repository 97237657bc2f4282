# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi add`: boot more nodes of a running cluster; nodes that are up are skipped."""

from __future__ import annotations

import argparse
import os

from ssi.cli import windows
from ssi.cli.output import add_json, print_json
from ssi.cli.request import show_phase, split_cluster
from ssi.host.cluster.client import asking
from ssi.host.cluster.requests import Add, AddOn
from ssi.host.cluster.spec import choose_running
from ssi.host.far.placement import parse_host


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("words", metavar="[CLUSTER] NODE", nargs="+")
    parser.add_argument(
        "--host",
        type=parse_host,
        help="run the nodes there, by ssh (default: a node's last host, or localhost)",
    )
    parser.add_argument(
        "--console",
        choices=("auto", "none", "xterm", "tmux"),
        default="auto",
        help="windows for the consoles",
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Boot the nodes; return when they are up."""
    cluster, nodes = split_cluster(args.words)
    windows.check(args.console)
    place = choose_running(cluster)
    ssh_agent = os.environ.get("SSH_AUTH_SOCK")
    request = AddOn(nodes, ssh_agent, args.host) if args.host else Add(nodes, ssh_agent)
    answer = asking.ask(place, request, show_phase)
    if args.json:
        print_json({"id": place.id, "nodes": answer["nodes"]})
    windows.open_windows(place.id, answer["nodes"], args.console)
    return 1 if answer.get("failed") else 0
