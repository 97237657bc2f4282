# SPDX-License-Identifier: GPL-2.0-or-later
"""where_pid: on which node a process runs; api-processes: the processes of this node."""

from __future__ import annotations

import os
import re
from argparse import Namespace

from ssi.common import wire
from ssi.common.errors import SsiError, UsageError
from ssi.node.daemon.applets.arguments import Parser, emit, parsed
from ssi.node.process.foreign import Foreign
from ssi.node.process.location import Locator
from ssi.node.process.rows import list_rows
from ssi.node.userland.launcher import Launcher
from ssi.node.userland.local import LocalServer, Output, Request


class ProcessApplets:
    """The applets where_pid and api-processes."""

    def __init__(self, foreign: Foreign, locator: Locator, launcher: Launcher) -> None:
        self._foreign = foreign
        self._locator = locator
        self._launcher = launcher

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("where_pid", parsed(_parser, self.where))
        server.serve("api-processes", self.list_here)

    async def list_here(self, request: Request, output: Output) -> int:
        """Print this node's processes except the caller, an object a line.

        Only --all shows ssid's own helpers in the userland: the launcher, whose parent may have
        been an earlier ssid, and the log writer.
        """
        everything = request.argv[1:] == ("--all",)

        def is_hidden(pid: int) -> bool:
            return pid == request.pid or self._locator.only_holds_pid(pid)

        for row in list_rows(is_hidden, everything=everything):
            if everything or (row.pid != self._launcher.pid and row.ppid != os.getpid()):
                await output.write(wire.encode(row))
        return 0

    async def where(self, words: Namespace, _: Request, output: Output) -> int:
        """Print the number of the node on which a process runs."""
        if not re.fullmatch("[0-9]{1,7}", words.pid):
            raise UsageError(f"{words.pid!r} is no PID")
        pid = int(words.pid)
        node = await self._foreign.find(pid)
        if node is None:
            raise SsiError(f"there is no process {pid}")
        return await emit(output, words, {"pid": pid, "node": node}, f"{node}\n")


def _parser() -> Parser:
    parser = Parser(
        "where_pid", "Print the number of the node on which process PID runs.", json=True
    )
    parser.add_argument("pid", metavar="PID", help="any process of the cluster")
    return parser


PARSERS = [_parser]
