# SPDX-License-Identifier: GPL-2.0-or-later
"""Debug a node's kernel in gdb, with symbols and source lines.

Whenever gdb has stopped the kernel, the entire cluster and its clocks are
paused. The node continues when you quit gdb. Arguments after -- are passed to
gdb.
"""

from __future__ import annotations

import argparse
import os

from ssi.cli.build import building
from ssi.cli.output import talk
from ssi.cli.request import cluster_option, read_node, require_node
from ssi.common.errors import SsiError
from ssi.host.build.kernel import add_types, fetch_sources, lacks_types
from ssi.host.build.shipped import unpack_symbols
from ssi.host.cluster.client.asking import Conversation, ask, reach
from ssi.host.cluster.driver import read_driver
from ssi.host.cluster.requests import GetStatus, Steer
from ssi.host.cluster.spec import ClusterPlace, choose_running
from ssi.host.nodes.backtrace import symbols_of
from ssi.host.nodes.driver import Debuggee
from ssi.host.paths import IS_PACKAGE, TOP
from ssi.host.probes import try_command
from ssi.host.remote.placement import MAIN

SCRIPT = TOP / "src/ssi/host/nodes/kernel.gdb"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument(
        "--sources",
        action="store_true",
        help="download the sources of a kernel that was installed from a package",
    )
    parser.add_argument(
        "--lines",
        action="store_true",
        help="do not first compile the debug information for types and variables, if it is "
        "missing; gdb then knows only functions and line numbers",
    )
    parser.add_argument("node", metavar="NODE")
    parser.add_argument("words", metavar="-- OPTION", nargs=argparse.REMAINDER)


def _find_kernel(place: ClusterPlace, node: int) -> Debuggee:
    """Return how gdb reaches a node's kernel."""
    require_node(place, node)
    [row] = (row for row in ask(place, GetStatus()).nodes if row.node == node)
    if row.host != MAIN:
        raise SsiError(f"node{node} runs on {row.host}, but gdb can only debug a node on this host")
    debuggee = read_driver(place).find_debuggee(row.pid)
    kernel = debuggee.kernel
    if not kernel.exists() or kernel.parent.samefile(place.state):  # the symbols are gone
        raise SsiError(
            f"the kernel file of node{node} has been replaced, so its symbols are gone",
            hint="restart the cluster",
        )
    return debuggee


def run(args: argparse.Namespace) -> int:
    """Replace this process with gdb, attached to the node's kernel."""
    args.node = read_node(args.node, args.cluster)
    place = choose_running(args.cluster)
    debuggee = _find_kernel(place, args.node)
    if try_command("gdb", "-nx", "-batch", "-ex", "python pass"):
        raise SsiError(
            "gdb is not installed, or was built without Python", hint="apt-get install gdb"
        )
    unpack_symbols(debuggee.kernel)  # ssi-dbg may have been installed after the first start
    if IS_PACKAGE and symbols_of(debuggee.kernel) == debuggee.kernel:
        talk("ssi: gdb will not know the kernel's functions: install the package ssi-dbg")
    if lacks_types(debuggee.kernel) and not args.lines:
        with building() as report:
            report.note(
                "compiling debug information for the kernel's types and variables (only once; "
                "--lines skips this)"
            )
            add_types(debuggee.kernel, report)
        debuggee = _find_kernel(place, args.node)  # minutes have passed
    kernel, symbols = debuggee.kernel, symbols_of(debuggee.kernel)
    program = kernel if debuggee.is_program else symbols
    argv = ["gdb", "-q", "-e", str(program), "-s", str(symbols), "-x", str(SCRIPT)]
    if args.sources:
        with building() as report:
            argv += ["-d", str(fetch_sources(kernel, report))]
    argv += [word for command in debuggee.commands for word in ("-ex", command)]
    argv += args.words[args.words[:1] == ["--"] :]
    control = reach(place)
    with Conversation(control) as steering:
        steering.ask(Steer(args.node))
        control.set_inheritable(True)
        os.execvpe("gdb", argv, {**os.environ, "SSI_CONTROL": str(control.fileno())})
