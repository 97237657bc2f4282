# SPDX-License-Identifier: GPL-2.0-or-later
"""spawndaemon and keepalive: which programs are kept running, where, and in which state."""

from __future__ import annotations

import argparse
import json
import re
from collections.abc import Callable

from ssi.common.errors import SsiError, UsageError
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Keepalive
from ssi.node.cluster.state.slots import MAX_SLOTS, Mode, Slot, find_slots
from ssi.node.daemon.applets.arguments import Parser, check_root, parsed
from ssi.node.daemon.applets.query import render_table
from ssi.node.process.foreign import Foreign
from ssi.node.services.keepalive.config import KEYS
from ssi.node.services.keepalive.listing import HEADS, describe, dump_listing, list_rows
from ssi.node.services.keepalive.registration import Registration, read_programs
from ssi.node.services.keepalive.registry import NotRegistered, Registry
from ssi.node.userland.local import LocalServer, Output, Request

ACTIONS = ("r", "R", "x", "d", "p", "g", "s", "q", "Q", "X", "z", "L")


class KeepaliveApplets:
    """Both commands."""

    def __init__(self, cluster: Cluster, foreign: Foreign) -> None:
        self._cluster = cluster
        self._foreign = foreign
        self._registry = Registry(cluster)

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("spawndaemon", parsed(_parser, self.spawndaemon))
        server.serve("keepalive", parsed(_keepalive_parser, self.keepalive))

    async def keepalive(self, options: argparse.Namespace, request: Request, output: Output) -> int:
        """Show keepalive's status, or start or stop keepalive."""
        if options.action == "status":
            await self._list(output, "keepalive", as_json=options.json)
            return 0
        check_root(request.uid, "change which programs are kept running")
        mode = Mode.ON if options.action == "start" else Mode.OFF
        await self._registry.set_mode(mode, kill=options.kill)
        return 0

    async def spawndaemon(
        self, options: argparse.Namespace, request: Request, output: Output
    ) -> int:
        """Register a program, or carry out another requested action."""
        actions = [name for name in ACTIONS if getattr(options, name) not in (None, False)]
        if len(actions) != 1:
            raise UsageError(
                f"one of -{' -'.join(ACTIONS)} is needed, and no more", hint="spawndaemon --help"
            )
        if actions == ["L"]:
            form, *what = options.v or ["human"]
            if form not in {"human", "machine"} or what not in ([], ["processes"], ["keepalive"]):
                raise UsageError("-v takes human or machine, then processes or keepalive")
            await self._list(output, *what, as_json=form == "machine")
            return 0
        check_root(request.uid, "change which programs are kept running")
        if actions[0] in {"r", "R"}:
            await self._register(request, options, output)
        else:
            await self._change(actions[0], options)
        return 0

    async def _list(self, output: Output, what: str = "", *, as_json: bool) -> None:
        now = await self._registry.wait_read()
        view = self._cluster.state.view
        if as_json:
            listing = dump_listing(now, view)
            if what == "keepalive":
                del listing["slots"]
            shown = listing["slots"] if what == "processes" else listing
            await output.write(json.dumps(shown, indent=2) + "\n")
            return
        text = "" if what == "processes" else describe(now)
        if what != "keepalive" and now.slots:
            text += render_table(HEADS, list_rows(now, view))
        await output.write(text)

    async def _register(
        self, request: Request, options: argparse.Namespace, output: Output
    ) -> None:
        file, pid = (options.r, None) if options.r else (options.R[0], _parse_number(options.R[1]))
        programs = await read_programs(request, file, options)
        registration = Registration(programs, options, self._cluster.state.view)
        registration.check_new(await self._registry.wait_read())
        if pid:
            node = await self._foreign.find(pid)
            if node is None:
                raise SsiError(f"there is no process {pid}")
            slots = registration.adopt(pid, node, self._registry.now)
        else:
            slots = registration.list_slots()
        for number in await self._registry.register(programs, slots):
            await output.write(f"slot {number}\n")

    async def _change(self, action: str, options: argparse.Namespace) -> None:
        match action:
            case "q" | "Q":
                mode = Mode.QUIESCED if action == "q" else Mode.OFF
                await self._registry.set_mode(mode, kill=options.k and action == "Q")
            case "X":
                await self._registry.set_mode(Mode.ON)
            case "z":
                most = _parse_number(options.z)
                if not 1 <= most <= MAX_SLOTS:
                    raise UsageError(f"there may be 1 to {MAX_SLOTS} slots, not {most}")
                await self._registry.limit(most)
            case "x":
                await self._registry.clear(await self._find(options, "D", "P", "S"), kill=options.k)
            case _:
                numbers = await self._find(options, "d", "p", "s", "g")
                await self._registry.drop(numbers, kill=options.k)

    async def _find(self, options: argparse.Namespace, *names: str) -> list[int]:
        """Return the slots that the options select."""
        given = [name for name in names if getattr(options, name) is not None]
        if len(given) != 1:
            raise UsageError(f"-x needs one of -{' -'.join(names)}", hint="spawndaemon --help")
        value = getattr(options, given[0])
        now = await self._registry.wait_read()
        numbers = find_slots(now.slots, _make_test(now, given[0].lower(), value, exact=options.a))
        if not numbers:
            what = {"d": "program", "p": "PID", "s": "slot", "g": "group"}[given[0].lower()]
            shown = " ".join(value) if isinstance(value, list) else value
            raise NotRegistered(f"no {what} {shown} is registered", hint="spawndaemon -L")
        return numbers


def _make_test(
    now: Keepalive, kind: str, value: str | list[str], *, exact: bool
) -> Callable[[Slot], bool]:
    """Return a predicate that tells whether a slot is selected."""
    if kind == "d":
        path, *args = [value] if isinstance(value, str) else value or [""]
        return lambda slot: (
            now.program_of(slot).path == path
            and (not (args or exact) or now.program_of(slot).args == tuple(args))
        )
    if kind == "g":
        return lambda slot: now.program_of(slot).group == value
    number = _parse_number(str(value))
    return lambda slot: number == (slot.pid if kind == "p" else slot.number)


def _parse_number(text: str) -> int:
    if not re.fullmatch(r"\d{1,7}", text) or not int(text):
        raise UsageError(f"{text!r} is no number from 1 on")
    return int(text)


def _keepalive_parser() -> Parser:
    parser = Parser(
        "keepalive",
        "Tell whether registered programs are kept running (see spawndaemon), or begin or stop to "
        "keep them running, in the whole cluster. Keepalive is a part of each node's daemon.",
        json=True,
    )
    parser.add_argument(
        "action", metavar="ACTION", nargs="?", choices=("status", "start", "stop"),
        default="status", help="status (the default), start or stop: running programs go on",
    )  # fmt: skip
    parser.add_argument("-k", dest="kill", action="store_true", help="with stop: end all programs")
    return parser


def _parser() -> Parser:
    parser = Parser(
        "spawndaemon",
        "Register programs with keepalive, which keeps them running, on another node when their "
        "node is gone. Changes are for root.",
    )
    parser.usage = """\
spawndaemon [-i NODES] [-n TIMES] [-F NODE [-B NODE]...] [-Z POLICY] [-U] [-o] [-a]
                   [-c down=STATUS] [-c reject=STATUS] -r FILE
       spawndaemon [options as above] -R FILE PID
       spawndaemon [-k] -x {-D PATH | -P PID | -S SLOT}
       spawndaemon [-k] {[-a] -d PATH [ARG]... | -p PID | -g GROUP | -s SLOT}
       spawndaemon {-q | [-k] -Q | -X | -z SLOTS}
       spawndaemon -L [-v {human | machine} [processes | keepalive]]"""
    parser.epilog = (
        f"FILE has lines KEY = VALUE, with these keys: {', '.join(KEYS)}. Only path is needed. A "
        "group's FILE has a name, and member = FILE, or member = FILE critical, for each program."
    )
    _add_actions(parser.add_argument_group("actions"))
    _add_places(parser.add_argument_group("how a program is registered"))
    return parser


def _add_actions(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add("-r", metavar="FILE", help="register the program, or the group, that FILE describes")
    add("-R", metavar=("FILE", "PID"), nargs=2, help="as -r, for a program already running as PID")
    add("-x", action="store_true", help="forget errors, and restart programs that are down; -k: "
        "also running programs")  # fmt: skip
    add("-D", metavar="PATH", help="with -x: the program")
    add("-P", metavar="PID", help="with -x: the process")
    add("-S", metavar="SLOT", help="with -x: the slot")
    add("-d", metavar="PATH", nargs=argparse.REMAINDER, help="deregister a program, by its path "
        "and by any arguments that follow the path")  # fmt: skip
    add("-p", metavar="PID", help="deregister the program that runs as PID")
    add("-g", metavar="GROUP", help="deregister a group")
    add("-s", metavar="SLOT", help="deregister the program in a slot")
    add("-k", action="store_true", help="end the programs as well")
    add(
        "-q",
        action="store_true",
        help="quiesce: start nothing until -X or the cluster's next start",
    )
    add("-Q", action="store_true", help="stop keepalive, until -X; -k: end all programs")
    add("-X", action="store_true", help="resume keepalive after -q or -Q")
    add("-z", metavar="SLOTS", help=f"set the number of slots, {MAX_SLOTS} at most")
    add("-L", action="store_true", help="list the registered programs")
    add("-v", metavar="FORM", nargs="+", help="with -L: human or machine (JSON), then processes or "
        "keepalive for a part")  # fmt: skip


def _add_places(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add("-i", metavar="NODES", help="the allowed nodes, as 1-3,7 (default: cluster_wide)")
    add("-n", metavar="TIMES", help="the number of instances (default 1)")
    add("-o", action="store_true", help="one instance a node: without -n, on each node")
    add("-F", metavar="NODE", help="the program runs on NODE when NODE is up")
    add("-B", metavar="NODE", action="append", help="the next backup node; without -B: any node")
    add("-Z", metavar="POLICY", help="where the program restarts: F_node (the default with "
        "-F), last_node (the default) or round_robin")  # fmt: skip
    add("-U", action="store_true", help="the running program may be moved")
    add("-a", action="store_true", help="a path with other arguments counts as another program")
    add("-c", metavar="WORD=STATUS", action="append", help="down: after this exit status the "
        "program stays down; reject: the program restarts on another node")  # fmt: skip


PARSERS = [_keepalive_parser, _parser]
