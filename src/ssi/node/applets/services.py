# SPDX-License-Identifier: GPL-2.0-or-later
"""servicenodes: where a service runs, for its script (usr/lib/ssi/initscript in the root)."""

from __future__ import annotations

from argparse import Namespace

from ssi.common.nodes import fold_nodes
from ssi.node.applets.arguments import Parser, parsed
from ssi.node.cluster import Cluster
from ssi.node.init.installed import propose_services
from ssi.node.local import LocalServer, Output, Request
from ssi.node.state.services import find_line


class ServiceApplet:
    """The command."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def register(self, server: LocalServer) -> None:
        """Register the applet with `server`."""
        server.serve("servicenodes", parsed(_parser, self.run))

    async def run(self, words: Namespace, request: Request, output: Output) -> int:
        """Print the nodes that a service is for, after looking which services there are now."""
        if request.uid == 0:
            await propose_services(self._cluster)
        state = self._cluster.known
        if words.name and state:
            line = find_line(state.init.entries, words.name)
            nodes = [n for n in state.view.members if line and line.is_for(n, state.view.init_node)]
            # The cluster does not manage a service that no line of inittab.ssi names.
            await output.write(f"{fold_nodes(nodes if line else [self._cluster.node])}\n")
        return 0


def _parser() -> Parser:
    parser = Parser(
        "servicenodes",
        "Print on which nodes a service of the distribution runs by /etc/inittab.ssi. Root's call "
        "also has the cluster's init look which services are installed.",
    )
    parser.add_argument("name", metavar="NAME", nargs="?", help="a script's name in /etc/init.d")
    return parser
