# SPDX-License-Identifier: GPL-2.0-or-later
"""fastnode: which node has the least to do."""

from __future__ import annotations

from argparse import Namespace

from ssi.node.daemon.applets.arguments import Parser, emit, parsed
from ssi.node.services.leveller.loads import Loads
from ssi.node.userland.local import LocalServer, Output, Request


class Fastnode:
    """The command."""

    def __init__(self, loads: Loads) -> None:
        self._loads = loads

    def register(self, server: LocalServer) -> None:
        """Register the applet with `server`."""
        server.serve("fastnode", parsed(_parser, self.run))

    async def run(self, words: Namespace, _: Request, output: Output) -> int:
        """Print the node's number."""
        node = self._loads.find_least()
        return await emit(output, words, {"node": node}, f"{node}\n")


def _parser() -> Parser:
    return Parser(
        "fastnode",
        "Print the number of the node where one more process is served best, by CPUs, their "
        "speed and memory. This node is chosen unless another is clearly better.",
        json=True,
    )


PARSERS = [_parser]
