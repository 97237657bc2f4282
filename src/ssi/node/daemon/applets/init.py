# SPDX-License-Identifier: GPL-2.0-or-later
"""shutdown, poweroff, halt, reboot, telinit, runlevel: the commands for the cluster's init."""

from __future__ import annotations

import datetime as dt
import functools
import re
import time
from argparse import Namespace

from ssi.common.errors import SsiError, TimedOut, UsageError
from ssi.common.nodes import parse_node
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.init import How, Phase, SetLevel, SetShutdown, Shutdown
from ssi.node.cluster.state.inittab import LEVELS
from ssi.node.cluster.state.view import NodeState, View
from ssi.node.daemon.applets.arguments import Parser, check_root, emit, parsed
from ssi.node.services.init.inittab import FILE, propose_inittab, read_inittab
from ssi.node.services.init.installed import propose_services
from ssi.node.userland.local import LocalServer, Output, Request

TIMEOUT_S = 10.0
LEAVE_S = 120.0
LEFT = "the node has left"
"""The cause of an orderly end (cluster.py)."""
MAX_TEXT = 1000
MAX_MINUTES = 60 * 24 * 365

LEVEL_MEANS = {"0": "poweroff", "6": "reboot"}


def parse_time(text: str, now: dt.datetime) -> float:
    """Return the Unix time meant by ``now``, ``+MINUTES`` or ``HH:MM``, or raise UsageError."""
    if text == "now":
        return now.timestamp()
    if (found := re.fullmatch(r"\+?(\d{1,6})", text)) and int(found[1]) <= MAX_MINUTES:
        return now.timestamp() + 60 * int(found[1])
    if (found := re.fullmatch(r"(\d{1,2}):(\d\d)", text)) and int(found[1]) < 24:
        hour, minute = int(found[1]), int(found[2])
        if minute < 60:
            then = now.replace(hour=hour, minute=minute, second=0, microsecond=0)
            if then <= now:
                then += dt.timedelta(days=1)
            return then.timestamp()
    raise UsageError(f"{text!r} is no time", hint="now, +MINUTES or HH:MM")


def _has_left(view: View, node: int) -> bool:
    """Return whether the last boot of `node` has ended in order."""
    ends = [one for one in view.transitions if (one.node, one.now) == (node, NodeState.KCLEANUP)]
    return not ends or ends[-1].cause == LEFT


class InitApplets:
    """The commands."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("shutdown", parsed(_shutdown_parser, self.shutdown))
        for name in How:
            server.serve(name, parsed(functools.partial(_now_parser, name), self.go_down))
        server.serve("clusternode_shutdown", parsed(_node_parser, self.shut_node_down))
        server.serve("telinit", parsed(_telinit_parser, self.telinit))
        server.serve("runlevel", parsed(_runlevel_parser, self.runlevel))

    async def shutdown(self, options: Namespace, request: Request, output: Output) -> int:
        """Plan the shutdown of the whole cluster, or cancel it."""
        check_root(request.uid, "shut the cluster down")
        if options.cancel:
            await self._cluster.commit(SetShutdown(None), timeout_s=TIMEOUT_S)
            return 0
        now = dt.datetime.now().astimezone()
        moment = parse_time(options.time, now)
        await self._plan(request, options.how, moment, " ".join(options.message))
        if options.time != "now":
            then = dt.datetime.fromtimestamp(moment).astimezone()
            await output.write(
                f"The cluster goes down at {then:%Y-%m-%d %H:%M:%S %Z}; `shutdown -c` cancels it.\n"
            )
        return 0

    async def go_down(self, options: Namespace, request: Request, _: Output) -> int:
        """Take the whole cluster down now."""
        check_root(request.uid, "shut the cluster down")
        await self._plan(request, options.how or request.name, time.time(), "")
        return 0

    async def _plan(self, request: Request, how: str, moment: float, text: str) -> None:
        by = f"user {request.uid} on node{self._cluster.node}"
        shutdown = Shutdown(How(how), moment, by, text[:MAX_TEXT], Phase.PLANNED)
        await self._cluster.commit(SetShutdown(shutdown), timeout_s=TIMEOUT_S)

    async def shut_node_down(self, options: Namespace, request: Request, _: Output) -> int:
        """Shut one node down in order; return when the node has left."""
        check_root(request.uid, "shut a node down")
        node = parse_node(options.node)
        view = self._view
        if view.state_of(node) is not NodeState.UP:
            raise SsiError(f"node{node} is {view.state_of(node)}, not UP")
        if view.alive == {node}:
            raise SsiError(
                f"node{node} is the last node", hint="`poweroff` takes the whole cluster down"
            )
        cause = f"clusternode_shutdown by user {request.uid} on node{self._cluster.node}"
        await self._cluster.commit_state(node, NodeState.SHUTDOWN, cause, timeout_s=TIMEOUT_S)
        if not await self._cluster.changes.wait_within(
            LEAVE_S, lambda: node not in self._view.alive
        ):
            raise TimedOut(
                f"node{node} is {self._view.state_of(node)} after {LEAVE_S:.0f} s",
                hint="the node's log gives the reason for the delay",
            )
        if not _has_left(self._view, node):
            raise SsiError(
                f"node{node} has died or was killed before it had left",
                hint="the node's log gives the reason",
            )
        return 0

    @property
    def _view(self) -> View:
        return self._cluster.state.view

    async def telinit(self, options: Namespace, request: Request, output: Output) -> int:
        """Change the runlevel, or read inittab.ssi again."""
        check_root(request.uid, "speak to init")
        level = options.level.upper()
        if level == "Q":
            inittab = await read_inittab()
            for fault in inittab.faults:
                await output.error(f"/{FILE}: {fault}\n")
            await propose_services(self._cluster)
            propose_inittab(self._cluster, inittab)
            return 1 if inittab.faults else 0
        if level in LEVEL_MEANS:
            await self._plan(request, LEVEL_MEANS[level], time.time(), "")
        elif level in set(LEVELS):
            await self._cluster.commit(SetLevel(level), timeout_s=TIMEOUT_S)
        else:
            raise UsageError(f"{options.level!r} is no runlevel", hint="0 to 6, S, or q")
        return 0

    async def runlevel(self, options: Namespace, _: Request, output: Output) -> int:
        """Print the previous and the current runlevel."""
        init = self._cluster.state.init
        if not init.level:
            raise SsiError("unknown: the cluster's init has not read inittab.ssi yet")
        previous = init.previous or "N"
        shown = {"previous": previous, "level": init.level}
        return await emit(output, options, shown, f"{previous} {init.level}\n")


def _shutdown_parser() -> Parser:
    parser = Parser("shutdown", "Take the whole cluster down; for root.")
    how = parser.add_mutually_exclusive_group()
    for flags, value, text in (
        (("-P", "-h", "--poweroff"), "poweroff", "switch all nodes off (the default)"),
        (("-H", "--halt"), "halt", "as --poweroff: a virtual node that halts is gone"),
        (("-r", "--reboot"), "reboot", "start all nodes again"),
    ):
        how.add_argument(
            *flags, dest="how", action="store_const", const=value, default="poweroff", help=text
        )
    parser.add_argument("-c", dest="cancel", action="store_true", help="cancel a planned shutdown")
    parser.add_argument(
        "time", metavar="TIME", nargs="?", default="+1",
        help="now, +MINUTES or HH:MM (default +1)",
    )  # fmt: skip
    parser.add_argument("message", metavar="MESSAGE", nargs="*", help="the warning for users")
    return parser


def _now_parser(name: str) -> Parser:
    parser = Parser(name, "Take the whole cluster down now, in order; for root.")
    for flags, how in ((("-p", "--poweroff"), "poweroff"), (("--halt",), "halt"),
                       (("--reboot",), "reboot")):  # fmt: skip
        parser.add_argument(*flags, dest="how", action="store_const", const=how, help=f"as `{how}`")
    return parser


def _node_parser() -> Parser:
    parser = Parser("clusternode_shutdown", "Shut one node down in order; for root.")
    parser.add_argument("node", metavar="NODE", help="number of the node")
    return parser


def _telinit_parser() -> Parser:
    parser = Parser("telinit", "Control the cluster's init; for root.")
    parser.add_argument(
        "level", metavar="LEVEL",
        help="0 (poweroff), 1 to 5, 6 (reboot), S; or q: read /etc/inittab.ssi again",
    )  # fmt: skip
    return parser


def _runlevel_parser() -> Parser:
    return Parser("runlevel", "Print the previous (N: none) and the current runlevel.", json=True)


PARSERS = [
    _shutdown_parser,
    _node_parser,
    _telinit_parser,
    _runlevel_parser,
    *(functools.partial(_now_parser, name) for name in ("halt", "poweroff", "reboot")),
]
