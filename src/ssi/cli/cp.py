# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi cp`: copy files between this host and a node, with modes and times.

NODE:PATH is a file of the node, any other word a file of this host (write ./a:b for a name with a
colon). Paths of a node begin at /root. In a single system image the node matters only
for node-local directories such as /run. A file appears under its name once complete. Copies belong
to the copying user: to root in the nodes. Files can also be copied out of a stopped cluster.

  ssi cp notes.txt 1:                ssi cp -r project 1:/srv/
  ssi cp 2:/etc/hosts .              ssi cp -r 1:/var/log logs
"""

from __future__ import annotations

import argparse
import re

from ssi.cli.request import cluster_option
from ssi.common.errors import UsageError
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.copying import copy_in, copy_out
from ssi.host.cluster.spec import choose_kept, choose_running


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument(
        "-r", "-R", "--recursive", action="store_true", help="copy directories with their contents"
    )
    parser.add_argument("sources", metavar="SOURCE", nargs="+")
    parser.add_argument("target", metavar="TARGET")


def split_path(operand: str) -> tuple[int | None, str]:
    """Return the node, None for this host, and the path that `operand` means."""
    place, colon, path = operand.partition(":")
    if not colon or "/" in place:
        return None, operand
    if not re.fullmatch(r"(node)?[0-9]+", place):
        raise UsageError(
            f"{operand!r} names no node before the colon",
            hint=f"a file of this host is ./{operand}",
        )
    return parse_node(place), path or "."


def run(args: argparse.Namespace) -> int:
    """Copy the files; return 0 if all were copied."""
    sources = [split_path(operand) for operand in args.sources]
    to, target = split_path(args.target)
    places = {node for node, _ in sources}
    paths = [path for _, path in sources]
    if len(places) > 1:
        raise UsageError("the sources are in different places", hint="copy from one at a time")
    (node,) = places
    if (node is None) == (to is None):
        hint = "cp" if node is None else f"ssi exec {node} -- cp …"
        raise UsageError("one side must be this host, the other one a node", hint=hint)
    if to is not None:
        return copy_in(choose_running(args.cluster), to, paths, target, recursive=args.recursive)
    assert node is not None
    return copy_out(choose_kept(args.cluster), node, paths, target, recursive=args.recursive)
