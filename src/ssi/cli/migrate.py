# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi migrate`: move processes of a cluster to a node, wherever they are.

The command runs migrate on the lowest node that is up, and passes on its errors and exit status.
"""

from __future__ import annotations

import argparse

from ssi.cli.kill import parse_pid
from ssi.cli.request import cluster_option
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.processes import list_ready
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.spec import choose_running

OWN = "the process stays there; `ssi ps` shows the processes that can move"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument(
        "-w", "--whole", action="store_true", help="copy all memory before the processes resume"
    )
    whom = parser.add_mutually_exclusive_group()
    whom.add_argument(
        "-g",
        "--group",
        dest="kind",
        action="store_const",
        const="-g",
        help="PID is a process group's number: move the whole group",
    )
    whom.add_argument(
        "-s",
        "--session",
        dest="kind",
        action="store_const",
        const="-s",
        help="PID is a session's number: move the whole session",
    )
    whom.add_argument(
        "-t",
        "--tree",
        dest="kind",
        action="store_const",
        const="-t",
        help="move PID with its descendants, and all that only they share",
    )
    parser.add_argument("node", metavar="NODE", type=parse_node, help="the target node")
    parser.add_argument("pids", metavar="PID", nargs="+", help="a PID from `ssi ps`")


def run(args: argparse.Namespace) -> int:
    """Move the processes; return migrate's exit status."""
    options = [*(["-w"] if args.whole else []), *([args.kind] if args.kind else [])]
    pids = [str(parse_pid(pid, OWN)) for pid in args.pids]
    argv = ["migrate", *options, str(args.node), *pids]
    place = choose_running(args.cluster)
    return run_command(place, min(list_ready(place)), argv, Manner(input=False))
