# SPDX-License-Identifier: GPL-2.0-or-later
"""The node commands that show or set the state of nodes: `cluster`, `clusternode_*` and others."""

from __future__ import annotations

import functools
import time
from collections.abc import Iterable, Iterator, Sequence

from ssi.common.addresses import node_address
from ssi.common.errors import SsiError, UsageError
from ssi.common.mirrordisk import STORAGE_NODES
from ssi.common.nodes import fold_nodes, parse_node
from ssi.common.textfile import make_printable
from ssi.node.base import features
from ssi.node.base.capabilities import Capability
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.view import LEGAL, NodeState, View
from ssi.node.daemon.commands import drain
from ssi.node.daemon.commands.command import (
    COMMIT_S,
    CommandParser,
    Invocation,
    add_node,
    check_root,
    command,
)
from ssi.node.services.address.conf import FILE
from ssi.node.services.eventstream.metrics import read_metrics
from ssi.node.userland import distribution
from ssi.node.userland.inside import in_userland
from ssi.node.userland.local import LocalRequest

STATES = ", ".join(NodeState)

_emit = functools.partial(Invocation.emit, indent=2)


def render_table(heads: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    """Return a table in columns as wide as needed, without control characters."""
    lines = [list(heads), *([make_printable(str(cell)) for cell in row] for row in rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "".join(
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        + "\n"
        for line in lines
    )


def _yes(truth: object) -> str:
    return "yes" if truth else "no"


def _details(view: View, node: int) -> Iterator[tuple[str, object]]:
    """Yield keys and values as `cluster -V` shows them."""
    yield "Node", node
    yield "State", view.state_of(node)
    yield "Address", node_address(node)
    yield "Member", _yes(node in view.members)
    yield "Init node", _yes(node == view.init_node)
    if node in view.cordons:
        yield "Cordon", view.name_cordon(node)
    if last := view.last_of(node):
        moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(last.time))
        yield "Previous state", last.was
        yield "Reason for last transition", last.cause
        yield "Last transition ID", last.number
        yield "Last transition time", moment


async def change_state(
    cluster: Cluster, request: LocalRequest, node: str, state: str, cause: str
) -> None:
    """Set the node called `node` to `state`, for `cause`."""
    number = parse_node(node)
    if state not in list(NodeState):
        raise UsageError(f"{state!r} is not a state", hint=f"the states are {STATES}")
    check_root(request, "change the state of a node", Capability.SYS_ADMIN)
    was, now = cluster.state.view.state_of(number), NodeState(state)
    if (was, now) not in LEGAL:
        possible = sorted(to for of, to in LEGAL if of == was)
        raise SsiError(
            f"node{number} is {was} and cannot be set to {now}",
            hint="from that state, the node can be set to "
            f"{', '.join(possible) or 'no other state'}",
        )
    await cluster.commit_state(number, now, cause, timeout_s=COMMIT_S)


def _add_cluster_arguments(parser: CommandParser) -> None:
    parser.usage = (
        "cluster [--json] [-v | -a | -V NODE | features | disks]\n"
        "       cluster metrics\n"
        "       cluster cordon | drain [--check] | uncordon [--json] NODE"
    )
    parser.epilog = "`cluster top` shows nodes, processes and events as they change."
    more = parser.add_mutually_exclusive_group()
    more.add_argument(
        "-v",
        dest="verbose",
        action="store_true",
        help="show the state of each node, including lost nodes",
    )
    more.add_argument(
        "-a",
        dest="addresses",
        action="store_true",
        help="show the cluster addresses and the nodes that serve them",
    )
    more.add_argument(
        "topic",
        nargs="?",
        choices=("features", "disks", "metrics", *drain.VERBS),
        help="features: list the features of this node's kernel and of the root file system; "
        "disks: show the mirror disks; metrics: print metrics for Prometheus; cordon: give "
        "NODE no new work; drain: cordon NODE and move its work to other nodes; uncordon: "
        "let NODE receive work again",
    )
    more.add_argument("-V", metavar="NODE", help="show the details of NODE")
    parser.add_argument(
        "node", metavar="NODE", nargs="?", help="the node to cordon, drain or uncordon"
    )
    parser.add_argument(
        "--check",
        action="store_true",
        help="with drain: only list what would move, restart or block",
    )


@command(
    "cluster",
    "Print the numbers of the nodes that are up, such as 1-3,7. The options show more about the "
    "cluster, and the subcommands prepare a node for maintenance.",
    _add_cluster_arguments,
    json=True,
)
async def _cluster(call: Invocation) -> int:
    """Show the members, all nodes, or one node."""
    options, view = call.options, call.view
    if options.check and options.topic != "drain":
        raise UsageError("--check can only be used with drain", hint="cluster --help")
    if options.topic:
        return await _run_topic(call, options.topic)
    if options.V is not None:
        details = dict(_details(view, parse_node(options.V)))
        text = "".join(f"{key}: {value}\n" for key, value in details.items())
        shown = {key.lower().replace(" ", "_"): value for key, value in details.items()}
        return await _emit(call, shown, text)
    if options.verbose:
        # Lost nodes too.
        rows = [
            {"node": node, "state": view.state_of(node), "address": node_address(node)}
            for node in sorted(view.nodes)
        ]
        cells = (
            [*row.values(), view.name_cordon(node)]
            for node, row in zip(sorted(view.nodes), rows, strict=True)
        )
        table = render_table(("NODE", "STATE", "ADDRESS", ""), cells)
        return await _emit(call, rows, table)
    if options.addresses:
        return await _show_addresses(call)
    members = list(view.members)
    summary = {
        "name": call.settings.cluster,
        "node": call.cluster.node,
        "view": view.number,
        "init_node": view.init_node,
        "members": members,
        "up": members,
        "pending_events": len(view.events),
    }
    return await _emit(call, summary, f"{fold_nodes(members)}\n")


async def _run_topic(call: Invocation, topic: str) -> int:
    if topic in drain.VERBS:
        return await drain.run_verb(call, topic)
    if call.options.node or (topic == "metrics" and call.options.json):
        raise UsageError(f"`cluster {topic}` does not accept {call.options.node or '--json'}")
    if topic == "metrics":
        await call.output.write(await read_metrics(call.cluster))
        return 0
    rows = await _list_features() if topic == "features" else _list_disks(call)
    table = render_table([key.upper() for key in rows[0]], (row.values() for row in rows))
    return await _emit(call, rows, table)


def _list_disks(call: Invocation) -> list[dict[str, object]]:
    view, mirror = call.view, call.cluster.state.mirror
    if not mirror.whole:
        return [{"node": "all", "state": "shared"}]
    states = dict.fromkeys(view.alive, "incomplete")
    states.update(zip(mirror.list_whole(view), ("leader", "whole"), strict=False))
    return [{"node": node, "state": states.get(node, "missing")} for node in STORAGE_NODES]


async def _show_addresses(call: Invocation) -> int:
    """Show the cluster addresses, and the faults in /etc/cvip.conf."""
    known = call.cluster.state.addresses
    served = known.find_all(call.settings.addresses)
    rows = [{"address": address, "nodes": nodes} for address, nodes in served.items()]
    for fault in known.faults:
        await call.output.error(f"/{FILE}: {fault}\n")
    table = render_table(
        ("ADDRESS", "NODES"),
        ((address, fold_nodes(nodes) if nodes else "all") for address, nodes in served.items()),
    )
    await _emit(call, rows, table)
    return 1 if known.faults else 0


@command("clustername", "Print the cluster's name.", json=True)
async def _show_name(call: Invocation) -> int:
    return await _emit(call, {"name": call.settings.cluster}, f"{call.settings.cluster}\n")


@command(
    "clusternode_avail",
    "If NODE is UP, print 1 and exit with status 0. Otherwise print 0 and exit with status 1.",
    add_node,
    json=True,
)
async def _show_available(call: Invocation) -> int:
    node = parse_node(call.options.node)
    is_up = node in call.view.members
    await _emit(call, {"node": node, "available": is_up}, f"{int(is_up)}\n")
    return 0 if is_up else 1


@command(
    "clusternode_getstate",
    f"Print the state of NODE, which is one of {STATES}.",
    add_node,
    json=True,
)
async def _show_state(call: Invocation) -> int:
    node = parse_node(call.options.node)
    state = call.view.state_of(node)
    return await _emit(call, {"node": node, "state": state}, f"{state}\n")


def _add_set_arguments(parser: CommandParser) -> None:
    add_node(parser)
    parser.add_argument("state", metavar="STATE", help=f"one of {STATES}")


@command(
    "clusternode_setstate", "Change the state of NODE. Only root may do this.", _add_set_arguments
)
async def _set_state(call: Invocation) -> int:
    node, state = call.options.node, call.options.state
    await change_state(call.cluster, call.request, node, state, "clusternode_setstate")
    return 0


async def _list_features() -> list[dict[str, object]]:
    rows = [(one.name, bool(one), one.without) for one in features.ALL]
    return [
        {"feature": name, "present": _yes(present), "effect": "" if present else effect}
        for name, present, effect in rows + await in_userland(distribution.list_features)
    ]
