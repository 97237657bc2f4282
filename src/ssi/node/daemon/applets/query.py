# SPDX-License-Identifier: GPL-2.0-or-later
"""cluster, clustername, clusternode_num, clusternode_avail, clusternode_getstate."""

from __future__ import annotations

import asyncio
import functools
import time
from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence

from ssi.common.addresses import CLUSTER_ADDRESS, node_address
from ssi.common.errors import SsiError, UsageError
from ssi.common.half import STORAGE_NODES
from ssi.common.nodes import fold_nodes, parse_node
from ssi.node.base import features
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.view import LEGAL, NodeState, View
from ssi.node.daemon.applets.arguments import Parser, check_root, emit, parsed
from ssi.node.services.address.conf import FILE
from ssi.node.userland.local import LocalServer, Output, Request

STATES = ", ".join(NodeState)
TIMEOUT_S = 10.0


def render_table(heads: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    """Return a table in columns as wide as needed."""
    lines = [list(heads), *([str(cell) for cell in row] for row in rows)]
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
    if last := view.last_of(node):
        moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(last.time))
        yield "Previous state", last.was
        yield "Reason for last transition", last.cause
        yield "Last transition ID", last.number
        yield "Last transition time", moment


def _key(text: str) -> str:
    return text.lower().replace(" ", "_")


async def change_state(cluster: Cluster, uid: int, node: str, state: str, cause: str) -> None:
    """Set the node called `node` to `state`, at the request of user `uid`, for `cause`."""
    number = parse_node(node)
    if state not in list(NodeState):
        raise UsageError(f"{state!r} is not a state", hint=f"states are {STATES}")
    check_root(uid, "change the state of a node")
    was, now = cluster.state.view.state_of(number), NodeState(state)
    if (was, now) not in LEGAL:
        possible = sorted(to for of, to in LEGAL if of == was)
        raise SsiError(
            f"node{number} is {was} and cannot be set to {now}",
            hint=f"from there the node can be set to {', '.join(possible) or 'nothing'}",
        )
    await cluster.commit_state(number, now, cause, timeout_s=TIMEOUT_S)


class Query:
    """The read-only commands, and clusternode_setstate, their counterpart."""

    def __init__(
        self, name: str, cluster: Cluster, addresses: Sequence[str] = (CLUSTER_ADDRESS,)
    ) -> None:
        """`name` is the cluster's name; the cluster was started with `addresses`."""
        self._name = name
        self._addresses = addresses
        self._cluster = cluster

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("cluster", parsed(_cluster_parser, self.cluster))
        server.serve("clusternode_setstate", parsed(_set_parser, self.set_state))
        for name, command in (
            ("clustername", self.name), ("clusternode_num", self.number),
            ("clusternode_avail", self.available), ("clusternode_getstate", self.state),
        ):  # fmt: skip
            server.serve(name, parsed(functools.partial(_plain_parser, name), command))

    async def cluster(self, options: Namespace, _: Request, output: Output) -> int:
        """Show the members, all nodes, or one node."""
        view = self._cluster.state.view
        if options.topic:
            rows = await _list_features() if options.topic == "features" else self._list_disks()
            table = render_table([key.upper() for key in rows[0]], (row.values() for row in rows))
            return await _emit(output, options, rows, table)
        if options.V is not None:
            details = dict(_details(view, parse_node(options.V)))
            text = "".join(f"{key}: {value}\n" for key, value in details.items())
            return await _emit(output, options, {_key(k): v for k, v in details.items()}, text)
        if options.verbose:
            # Lost nodes too.
            rows = [
                {"node": node, "state": view.state_of(node), "address": node_address(node)}
                for node in sorted(view.nodes)
            ]
            table = render_table(("NODE", "STATE", "ADDRESS"), (row.values() for row in rows))
            return await _emit(output, options, rows, table)
        if options.addresses:
            return await self._show_addresses(options, output)
        members = list(view.members)
        summary = {
            "name": self._name, "node": self._cluster.node, "view": view.number,
            "init_node": view.init_node, "members": members, "up": members,
            "pending_events": len(view.events),
        }  # fmt: skip
        return await _emit(output, options, summary, f"{fold_nodes(members)}\n")

    def _list_disks(self) -> list[dict[str, object]]:
        view, mirror = self._cluster.state.view, self._cluster.state.mirror
        if not mirror.whole:
            return [{"node": "all", "state": "shared"}]
        states = dict.fromkeys(view.alive, "incomplete")
        states.update(zip(mirror.list_whole(view), ("leader", "whole"), strict=False))
        return [{"node": node, "state": states.get(node, "missing")} for node in STORAGE_NODES]

    async def _show_addresses(self, options: Namespace, output: Output) -> int:
        """Show the cluster addresses, and the faults in /etc/cvip.conf."""
        known = self._cluster.state.addresses
        served = known.find_all(self._addresses)
        rows = [{"address": address, "nodes": nodes} for address, nodes in served.items()]
        for fault in known.faults:
            await output.error(f"/{FILE}: {fault}\n")
        table = render_table(
            ("ADDRESS", "NODES"),
            ((address, fold_nodes(nodes) if nodes else "all") for address, nodes in served.items()),
        )
        await _emit(output, options, rows, table)
        return 1 if known.faults else 0

    async def name(self, options: Namespace, _: Request, output: Output) -> int:
        """Print the cluster's name."""
        return await _emit(output, options, {"name": self._name}, f"{self._name}\n")

    async def number(self, options: Namespace, _: Request, output: Output) -> int:
        """Print this node's number."""
        node = self._cluster.node
        return await _emit(output, options, {"node": node}, f"{node}\n")

    async def available(self, options: Namespace, _: Request, output: Output) -> int:
        """Print 1 if a node is up, else 0."""
        node = parse_node(options.node)
        is_up = node in self._cluster.state.view.members
        await _emit(output, options, {"node": node, "available": is_up}, f"{int(is_up)}\n")
        return 0 if is_up else 1

    async def state(self, options: Namespace, _: Request, output: Output) -> int:
        """Print a node's state."""
        node = parse_node(options.node)
        state = self._cluster.state.view.state_of(node)
        return await _emit(output, options, {"node": node, "state": state}, f"{state}\n")

    async def set_state(self, options: Namespace, request: Request, _: Output) -> int:
        """Change a node's state."""
        await change_state(
            self._cluster, request.uid, options.node, options.state, "clusternode_setstate"
        )
        return 0


async def _list_features() -> list[dict[str, object]]:
    await asyncio.to_thread(features.list_missing)
    return [
        {"feature": one.name, "present": _yes(one), "effect": "" if one else one.without}
        for one in features.ALL
    ]


_emit = functools.partial(emit, indent=2)


PLAIN = {"clustername": "Print the cluster's name.", "clusternode_num": "Print this node's number."}
OF_NODE = {
    "clusternode_avail": "Print 1 and exit with 0 if NODE is UP, else print 0 and exit with 1.",
    "clusternode_getstate": f"Print the state of NODE: {STATES}.",
}


def _plain_parser(name: str) -> Parser:
    parser = Parser(name, OF_NODE.get(name) or PLAIN[name], json=True)
    if name in OF_NODE:
        parser.add_argument("node", metavar="NODE", help="number of the node")
    return parser


def _cluster_parser() -> Parser:
    parser = Parser("cluster", "Print which nodes are up, as 1-3,7.", json=True)
    parser.epilog = "`cluster top` shows nodes, processes and events as they change."
    more = parser.add_mutually_exclusive_group()
    more.add_argument(
        "-v", dest="verbose", action="store_true", help="show all nodes, including lost nodes"
    )
    more.add_argument(
        "-a", dest="addresses", action="store_true",
        help="show the cluster's addresses, and the nodes that serve them",
    )  # fmt: skip
    more.add_argument(
        "topic", nargs="?", choices=("features", "disks"),
        help="show the features of this node's kernel, or the halves of a mirrored root",
    )  # fmt: skip
    more.add_argument("-V", metavar="NODE", help="show all that is known of NODE")
    return parser


def _set_parser() -> Parser:
    parser = Parser("clusternode_setstate", "Change the state of NODE; for root.")
    parser.add_argument("node", metavar="NODE", help="number of the node")
    parser.add_argument("state", metavar="STATE", help=f"one of {STATES}")
    return parser


PARSERS = [
    _cluster_parser,
    _set_parser,
    *(functools.partial(_plain_parser, name) for name in PLAIN | OF_NODE),
]
