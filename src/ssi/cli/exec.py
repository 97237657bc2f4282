# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi exec`: run a command in a node; streams and exit status are passed on.

The command gets this standard input, as with ssh: in a loop that reads a pipe give -n. From a file,
`ssi exec` consumes only the bytes that the command reads. In the background, `ssi exec` does not
read the terminal.

A shell, an editor or a password prompt needs a terminal: ssi exec -it NODE -- CMD. Every key then
goes to the node; Enter ~ . leaves a command that does not answer.

Several nodes (1-3, all) run the command at once, as `onall` does: identical output is shown once.

Exit status: the command's own (128 + N when signal N ended it); 69 when the node was lost or is not
up; 124 after the time of --timeout.
"""

from __future__ import annotations

import argparse
import os
import shlex
import sys

from ssi.cli.request import ALL, cluster_option, list_nodes, read_nodes
from ssi.common.errors import NodeLost, UsageError
from ssi.common.nodes import fold_nodes
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.spec import choose_running

NOT_FOUND = 127


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    given = parser.add_mutually_exclusive_group()
    given.add_argument(
        "-i",
        "-it",
        "--tty",
        action="store_true",
        dest="terminal",
        help="give the command a terminal, shown in this terminal",
    )
    given.add_argument("-n", "--no-input", action="store_true", help="give the command no input")
    parser.add_argument("-t", "--timeout", metavar="S", type=float, help="give up after S seconds")
    parser.add_argument(
        "--ramdisk", action="store_true", help="run the command in the ramdisk, not in the userland"
    )
    parser.add_argument("node", metavar="NODE")
    parser.add_argument("argv", metavar="-- CMD", nargs=argparse.REMAINDER)


def run(args: argparse.Namespace) -> int:
    """Run the command; return its exit status."""
    named = None if args.node == ALL else read_nodes(args.node)
    argv = args.argv[1:] if args.argv[:1] == ["--"] else args.argv
    # Typed as for ssh, which hands its argument to a shell.
    script = argv[0] if len(argv) == 1 and " " in argv[0] else None
    if not argv:
        raise UsageError("no command is given", hint="ssi exec NODE -- CMD…")
    if args.terminal and not os.isatty(0):
        raise UsageError("standard input is no terminal", hint="leave out -it")
    place = choose_running(args.cluster)
    nodes = named or list_nodes(place)
    if not nodes:
        raise NodeLost(f"no node of cluster {place.id} is up")
    if len(nodes) > 1:
        if args.terminal or args.ramdisk:
            raise UsageError("only one node can do that at a time", hint="name one node")
        if (spec := place.read_spec()) and spec.separate:
            manner = Manner(input=False, timeout_s=args.timeout)
            return max(run_command(place, node, argv, manner) for node in sorted(nodes))
        argv = ["onall", "-n", fold_nodes(nodes), "--", *argv]
    manner = Manner(
        ramdisk=args.ramdisk,
        input=not args.no_input,
        terminal=args.terminal,
        timeout_s=args.timeout,
    )
    status = run_command(place, min(nodes), argv, manner)
    if status == NOT_FOUND and script:
        better = shlex.join(["ssi", "exec", args.node, "--", "sh", "-c", script])
        sys.stderr.write(f"ssi: hint: no shell reads the command; try: {better}\n")
    return status
