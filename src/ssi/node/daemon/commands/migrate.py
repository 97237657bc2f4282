# SPDX-License-Identifier: GPL-2.0-or-later
"""The node command `migrate`, which migrates or pins processes, or says why they cannot move."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Sequence

from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import parse_node
from ssi.node.daemon.commands.command import (
    CommandParser,
    Invocation,
    command,
    internal_command,
    parse_pid,
)
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.members import SetKind
from ssi.node.process.files.processset import Scope
from ssi.node.userland.local import Output

_KINDS = {"group": SetKind.GROUP, "session": SetKind.SESSION}


def _add_arguments(parser: CommandParser) -> None:
    parser.usage = (
        "migrate [-w] [-g | -s | -t] NODE PID...\n"
        "       migrate --check [-g | -s | -t] PID...\n"
        "       migrate --pin | --unpin [-g | -s] PID..."
    )
    instead = parser.add_mutually_exclusive_group()
    for name, text in (
        ("check", "do not migrate; list the reasons why each process cannot be migrated"),
        ("pin", "pin each process to its current node"),
        ("unpin", "allow each pinned process to migrate again"),
    ):
        instead.add_argument(
            f"--{name}", dest="instead", action="store_const", const=name, help=text
        )
    parser.add_argument(
        "-w",
        "--whole",
        action="store_true",
        help="copy all memory before the process resumes, instead of fetching it afterwards",
    )
    whom = parser.add_mutually_exclusive_group()
    whom.add_argument(
        "-g",
        "--group",
        dest="kind",
        action="store_const",
        const=SetKind.GROUP,
        help="treat PID as a process group ID, and act on all processes of the group",
    )
    whom.add_argument(
        "-s",
        "--session",
        dest="kind",
        action="store_const",
        const=SetKind.SESSION,
        help="treat PID as a session ID, and act on all processes of the session",
    )
    whom.add_argument(
        "-t",
        "--tree",
        dest="scope",
        action="store_const",
        const=Scope.TREE,
        default=Scope.PROCESS,
        help="migrate PID together with its descendants; either all of them move or none does",
    )
    parser.add_argument("node", metavar="NODE", help="the number of the target node")
    parser.add_argument("pid", metavar="PID", nargs="*", help="a process on any node")


@command(
    "migrate",
    "Move running processes to NODE. Each process keeps its PID, its memory and its open files.",
    _add_arguments,
)
async def _migrate(call: Invocation) -> int:
    """Migrate the processes one by one; report each that stays, and continue."""
    options, space = call.options, call.space
    caller = call.request.read_caller()
    words = [options.node, *options.pid] if options.instead else options.pid
    numbers = list(map(parse_pid, words))
    if not numbers:
        raise UsageError("no PID was given", hint="migrate --help")
    if options.scope.has_descendants and options.instead in {"pin", "unpin"}:
        raise UsageError(f"--{options.instead} cannot be used with --tree", hint="migrate --help")
    node = 0 if options.instead else parse_node(options.node)

    async def act(pid: int) -> int:
        if options.instead == "check":
            found = await space.move_checks.ask(pid, caller, options.scope, whole=options.whole)
            return await write_obstacles(call.output, pid, found, "move")
        if options.instead:
            await space.pinning.change(pid, caller, pinned=options.instead == "pin")
        else:
            await space.departures.move(pid, node, caller, options.scope, whole=options.whole)
        return 0

    failed = 0
    for number in numbers:
        failed |= await _do_all(call, number, act)
    return failed


async def _do_all(call: Invocation, number: int, act: Callable[[int], Awaitable[int]]) -> int:
    """Apply `act` to a process, or to a whole group or session; return 1 on any failure."""
    kind, pids = call.options.kind, [number]
    if kind:
        members = await call.space.members.find(kind, number)
        pids = [pid for pid in members if pid != call.request.pid]  # skip the calling command
    if not pids:
        await call.output.error(f"migrate: there is no {kind} {number}\n")
    failed = 0 if pids else 1
    for pid in pids:
        try:
            failed |= await act(pid)
        except SsiError as error:
            if kind and isinstance(error, CannotMove) and error.number == errno.ESRCH:
                continue  # the process has ended meanwhile
            failed = 1
            await call.output.error(f"migrate: {error}\n")
    return failed


async def write_obstacles(output: Output, pid: int, found: Sequence[str], verb: str) -> int:
    """Write why a process cannot `verb`, and return 1; or write that it can, and return 0."""
    lines = [f"{pid}: {line}\n" for line in found] or [f"{pid} can {verb}\n"]
    await output.write("".join(lines))
    return 1 if found else 0


@internal_command("api-members")
async def _list_members(call: Invocation) -> int:
    """Write the PIDs of a group or session, for libraries."""
    argv = call.request.argv
    if len(argv) != 3 or argv[1] not in _KINDS:
        raise UsageError("api-members group|session NUMBER")
    pids = await call.space.members.find(_KINDS[argv[1]], parse_pid(argv[2]))
    await call.output.write("".join(f"pid {pid}\n\n" for pid in pids))
    return 0
