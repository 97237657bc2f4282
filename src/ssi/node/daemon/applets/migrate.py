# SPDX-License-Identifier: GPL-2.0-or-later
"""migrate: move processes to another node, pin them, or list their obstacles."""

from __future__ import annotations

import errno
import functools
from argparse import Namespace
from collections.abc import Awaitable, Callable, Sequence

from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import parse_node
from ssi.node.base.caller import Caller, read_caller
from ssi.node.daemon.applets.arguments import Parser, parse_pid, parsed
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.departures import Departures
from ssi.node.migration.move.members import Kind, Members
from ssi.node.migration.move.pinning import Pinning
from ssi.node.migration.obstacles.obstacles import Obstacles
from ssi.node.userland.local import LocalServer, Output, Request


class Migrate:
    """The command."""

    def __init__(
        self, departures: Departures, obstacles: Obstacles, members: Members, pinning: Pinning
    ) -> None:
        self._pinning = pinning
        self._departures = departures
        self._obstacles = obstacles
        self._members = members

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("migrate", parsed(_parser, self.run))
        server.serve("api-members", self._list_members)

    async def run(self, options: Namespace, request: Request, output: Output) -> int:
        """Move one process after the other; report each process that stays, and continue."""
        caller = read_caller(request.pid)
        words = [options.node, *options.pid] if options.instead else options.pid
        numbers = list(map(parse_pid, words))
        if not numbers:
            raise UsageError("which process?", hint="migrate --help")
        if options.instead == "check":
            act = functools.partial(self._check, caller=caller, output=output)
        elif options.instead:
            act = functools.partial(self._pin, caller=caller, pinned=options.instead == "pin")
        else:
            act = functools.partial(
                self._move, node=parse_node(options.node), caller=caller, whole=options.whole
            )
        failed = 0
        for number in numbers:
            failed |= await self._do_all(options.kind, number, act, request, output)
        return failed

    async def _do_all(
        self, kind: Kind | None, number: int, act: Callable[[int], Awaitable[int]],
        request: Request, output: Output,
    ) -> int:  # fmt: skip
        """Apply `act` to a process, or to a whole group or session; return 1 on any failure."""
        pids: Sequence[int] = [number]
        if kind:
            # Skip the calling command.
            pids = [pid for pid in await self._members.find(kind, number) if pid != request.pid]
        if not pids:
            await output.error(f"migrate: there is no {kind} {number}\n")
        failed = 0 if pids else 1
        for pid in pids:
            try:
                failed |= await act(pid)
            except SsiError as error:
                if kind and isinstance(error, CannotMove) and error.number == errno.ESRCH:
                    continue  # the process has ended meanwhile
                failed = 1
                await output.error(f"migrate: {error}\n")
        return failed

    async def _move(self, pid: int, node: int, caller: Caller, *, whole: bool) -> int:
        await self._departures.move(pid, node, caller, whole=whole)
        return 0

    async def _pin(self, pid: int, caller: Caller, *, pinned: bool) -> int:
        await self._pinning.change(pid, caller, pinned=pinned)
        return 0

    async def _check(self, pid: int, caller: Caller, output: Output) -> int:
        found = await self._obstacles.ask(pid, caller)
        lines = [f"{pid}: {line}\n" for line in found] or [f"{pid} can move\n"]
        await output.write("".join(lines))
        return 1 if found else 0

    async def _list_members(self, request: Request, output: Output) -> int:
        """Write the PIDs of a group or session, for libraries."""
        if len(request.argv) != 3 or request.argv[1] not in _KINDS:
            raise UsageError("api-members group|session NUMBER")
        kind, number = _KINDS[request.argv[1]], parse_pid(request.argv[2])
        pids = await self._members.find(kind, number)
        await output.write("".join(f"pid {pid}\n\n" for pid in pids))
        return 0


_KINDS = {"group": Kind.GROUP, "session": Kind.SESSION}


def _parser() -> Parser:
    parser = Parser("migrate", "Move processes to NODE. Each process continues there unchanged.")
    parser.usage = (
        "migrate [-w] [-g | -s] NODE PID...\n"
        "       migrate --check | --pin | --unpin [-g | -s] PID..."
    )
    instead = parser.add_mutually_exclusive_group()
    for name, text in (
        ("check", "only list the obstacles to moving each process"),
        ("pin", "keep each process on its node"),
        ("unpin", "let each pinned process move again"),
    ):
        instead.add_argument(
            f"--{name}", dest="instead", action="store_const", const=name, help=text
        )
    parser.add_argument("-w", "--whole", action="store_true",
                        help="copy all memory before the process continues")  # fmt: skip
    whom = parser.add_mutually_exclusive_group()
    whom.add_argument("-g", "--group", dest="kind", action="store_const", const=Kind.GROUP,
                      help="PID is a process group's number: all its processes")  # fmt: skip
    whom.add_argument("-s", "--session", dest="kind", action="store_const", const=Kind.SESSION,
                      help="PID is a session's number: all its processes")  # fmt: skip
    parser.add_argument("node", metavar="NODE", help="the node's number")
    parser.add_argument("pid", metavar="PID", nargs="*", help="a process of any node")
    return parser


PARSERS = [_parser]
