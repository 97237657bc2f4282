# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi drain`: cordon a node, and move all its work to other nodes.

Families of processes move, services restart elsewhere, and the node hands over the init node's
role, the cluster addresses and its failover disks. No user's process is ended. The exit status is 1
while something blocks.
"""

from __future__ import annotations

import argparse

from ssi.cli import cordon


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cordon.add_arguments(parser)
    parser.add_argument(
        "--check", action="store_true", help="only list what moves, restarts or blocks"
    )


def run(args: argparse.Namespace) -> int:
    """Drain the node; return when nothing more can leave it."""
    return cordon.run(args, "drain", *(["--check"] if args.check else []))
