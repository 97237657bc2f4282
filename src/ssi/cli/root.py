# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi root`: check or enlarge the root of a stopped cluster.

check             run fsck, and change nothing; the exit status is 1 if the root is damaged
check --repair    let fsck repair the root
grow 12G          enlarge the root to that size
"""

from __future__ import annotations

import argparse

from ssi.cli.output import print_line, talk
from ssi.cli.request import cluster_option
from ssi.common.errors import SsiError, UsageError
from ssi.common.sizes import parse_mib
from ssi.host.cluster.disks.fsck import Finding
from ssi.host.cluster.disks.maintenance import check_root, grow_root
from ssi.host.cluster.spec import choose_kept


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument("action", choices=("check", "grow"))
    parser.add_argument("size", metavar="SIZE", nargs="?")
    parser.add_argument("--repair", action="store_true", help="with check: repair the root")


def run(args: argparse.Namespace) -> int:
    """Check or enlarge the root."""
    if (args.action == "grow") != bool(args.size) or (args.size and args.repair):
        raise UsageError("say `ssi root check [--repair]` or `ssi root grow SIZE`")
    place = choose_kept(args.cluster)
    if args.size:
        grow_root(place, parse_mib(args.size, "size", 1, 1 << 20))
        print_line(f"The root of cluster {place.id} has grown to {args.size}")
    elif (finding := check_root(place, repair=args.repair)) is not Finding.DAMAGED:
        if finding is Finding.UNTIDY:
            talk("a crash has left unused space or wrong sums for `df`; `--repair` tidies them")
        print_line(f"The root of cluster {place.id} is sound")
    else:
        hint = None if args.repair else "save a snapshot, and then say `ssi root check --repair`"
        raise SsiError(f"the root of cluster {place.id} is damaged", hint=hint)
    return 0
