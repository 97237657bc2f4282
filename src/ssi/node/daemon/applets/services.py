# SPDX-License-Identifier: GPL-2.0-or-later
"""servicenodes: a service's nodes and processes, for the root's scripts in /usr/lib/ssi."""

from __future__ import annotations

import contextlib
import dataclasses

from ssi.common.errors import UsageError
from ssi.common.nodes import fold_nodes
from ssi.node.base.marks import Mark, number_name
from ssi.node.base.processes import read_status
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.state.services import find_line
from ssi.node.daemon.applets.command import Invocation, Parser, check_root, command
from ssi.node.process.lineages import Choice, list_chosen
from ssi.node.services.init.inittab import propose_services
from ssi.node.services.init.mains import mark_mains
from ssi.node.services.init.rc import END_S, choose_own
from ssi.node.services.init.scripts import read_unit
from ssi.node.services.init.units import name_account, name_daemon, parse_unit
from ssi.node.userland.root import SYSROOT

PEOPLE = range(1000, 60000)
"""The IDs of people's accounts. Any user can copy a mark, but must not prevent a start by that."""


def _list_running(choice: Choice) -> list[int]:
    found = []
    for pid in list_chosen(choice):
        with contextlib.suppress(ProcessLookupError):
            if int(read_status(pid)["Uid"][0]) not in PEOPLE:
                found.append(pid)
    return found


def _add_arguments(parser: Parser) -> None:
    parser.add_argument("name", metavar="NAME", nargs="?", help="a script's name in /etc/init.d")
    instead = parser.add_mutually_exclusive_group()
    for flag, text in (
        ("--processes", "print its mark, and its processes on this node"),
        ("--end", "end the processes that this node has started for it"),
        ("--started", "find its main process, after its script has run"),
        ("--account", "print the account that DynamicUser= gives it"),
    ):
        instead.add_argument(flag, action="store_true", help=text)


@command(
    "servicenodes",
    "Print on which nodes a service of the distribution runs by /etc/inittab.ssi. Root's call "
    "also has the cluster's init look which services are installed.",
    _add_arguments,
)
async def _servicenodes(call: Invocation) -> int:
    options = call.options
    if options.processes or options.started or options.end or options.account:
        if not options.name or "/" in options.name:
            raise UsageError("this option needs the name of a service")
        return await _attend(call)
    if call.request.uid == 0:
        await propose_services(call.cluster)
    state = call.cluster.state
    if options.name:
        line = find_line(state.init.entries, options.name)
        nodes = [n for n in state.view.members if line and line.is_for(n, state.view.init_node)]
        # The cluster does not manage a service that no line of inittab.ssi names.
        await call.output.write(f"{fold_nodes(nodes if line else [call.cluster.node])}\n")
    return 0


async def _attend(call: Invocation) -> int:
    options = call.options
    unit = parse_unit(await by_own_thread(lambda: read_unit(SYSROOT, options.name)))
    if options.account:
        await call.output.write(f"{name_account(options.name, unit)}\n")
        return 0
    # The forks of a daemon such as sshd are its users' sessions, and outlive a restart.
    daemon, node = name_daemon(unit), call.cluster.node
    choice = dataclasses.replace(choose_own(call.cluster, options.name), only_main=bool(daemon))
    if options.processes:
        mark = Mark(choice.lineage, node, service=True, name=number_name(daemon))
        pids = await by_own_thread(lambda: _list_running(choice))
        await call.output.write(f"{mark.limit} {' '.join(map(str, pids))}\n")
        return 0
    check_root(call.request.uid, "start or end a service")
    if options.end:
        choices = call.lineages.everywhere(choice)
        await call.lineages.end(choices, f"service {options.name}", timeout_s=END_S)
    elif daemon:
        await by_own_thread(lambda: mark_mains(choice.lineage, node))
    return 0
