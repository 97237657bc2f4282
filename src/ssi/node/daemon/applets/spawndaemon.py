# SPDX-License-Identifier: GPL-2.0-or-later
"""spawndaemon and keepalive: which programs are kept running, where, and in which state."""

from __future__ import annotations

import argparse
import json
from collections.abc import Callable

from ssi.common.errors import SsiError, UsageError
from ssi.node.base.capabilities import Capability
from ssi.node.cluster.state.keepalive import Limit
from ssi.node.cluster.state.services import Clear
from ssi.node.cluster.state.slots import MAX_SLOTS, Instance, Mode
from ssi.node.cluster.state.view import View
from ssi.node.daemon.applets.command import AppletParser, Invocation, check_root, command
from ssi.node.daemon.applets.query import render_table
from ssi.node.process.inquiries import Locate
from ssi.node.services.keepalive.config import KEYS, parse_count
from ssi.node.services.keepalive.listing import HEADS, dump_slot, list_rows
from ssi.node.services.keepalive.registration import check_new, list_slots, read_programs
from ssi.node.services.keepalive.registry import Registry

ACTIONS = ("r", "R", "x", "d", "p", "g", "s", "q", "Q", "X", "z", "L")


def _add_keepalive_arguments(parser: AppletParser) -> None:
    parser.add_argument(
        "action",
        metavar="ACTION",
        nargs="?",
        choices=("status", "start", "stop"),
        default="status",
        help="status (the default), start or stop: running programs go on",
    )
    parser.add_argument("-k", dest="kill", action="store_true", help="with stop: end all programs")


@command(
    "keepalive",
    "Tell whether registered programs are kept running (see spawndaemon), or begin or stop to "
    "keep them running, in the whole cluster. Keepalive is a part of each node's daemon.",
    _add_keepalive_arguments,
    json=True,
)
async def _keepalive(call: Invocation) -> int:
    options = call.options
    if options.action == "status":
        await _list(call, "keepalive", as_json=options.json)
        return 0
    check_root(call.request, "change which programs are kept running", Capability.SYS_ADMIN)
    mode = Mode.ON if options.action == "start" else Mode.OFF
    await Registry(call.cluster).set_mode(mode, kill=options.kill)
    return 0


def _add_spawndaemon_arguments(parser: AppletParser) -> None:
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


@command(
    "spawndaemon",
    "Register programs with keepalive, which keeps them running, on another node when their "
    "node is gone. Changes are for root.",
    _add_spawndaemon_arguments,
)
async def _spawndaemon(call: Invocation) -> int:
    options = call.options
    actions = [name for name in ACTIONS if getattr(options, name) not in (None, False)]
    if len(actions) != 1:
        raise UsageError(
            f"one of -{' -'.join(ACTIONS)} is needed, and no more", hint="spawndaemon --help"
        )
    if actions == ["L"]:
        form, *what = options.v or ["human"]
        if form not in {"human", "machine"} or what not in ([], ["processes"], ["keepalive"]):
            raise UsageError("-v takes human or machine, then processes or keepalive")
        await _list(call, *what, as_json=form == "machine")
        return 0
    check_root(call.request, "change which programs are kept running", Capability.SYS_ADMIN)
    if actions[0] in {"r", "R"}:
        await _register(call)
    else:
        await _change(Registry(call.cluster), actions[0], options)
    return 0


async def _list(call: Invocation, what: str = "", *, as_json: bool) -> None:
    registry = Registry(call.cluster)
    now = await registry.wait_read()
    if as_json:
        summary = {"mode": now.mode, "most": now.most}
        slots = [dump_slot(one) for one in registry.list_instances()]
        shown = {"": {**summary, "slots": slots}, "keepalive": summary, "processes": slots}[what]
        await call.output.write(json.dumps(shown, indent=2) + "\n")
        return
    taken = f"{len(now.slots)} of {now.most} slots are taken"
    text = "" if what == "processes" else f"keepalive is {now.mode}; {taken}\n"
    if what != "keepalive" and now.slots:
        text += render_table(HEADS, list_rows(registry.list_instances()))
    await call.output.write(text)


async def _register(call: Invocation) -> None:
    options, registry = call.options, Registry(call.cluster)
    file, pid = (options.R[0], parse_count(options.R[1])) if options.R else (options.r, None)
    programs = await read_programs(call.request, file, options)
    view = call.view
    check_new(programs, options, await registry.wait_read())
    running = await _find_running(call, pid, view) if pid else None
    for number in await registry.register(programs, list_slots(programs, options), running):
        await call.output.write(f"slot {number}\n")


async def _find_running(call: Invocation, pid: int, view: View) -> tuple[int, str, int]:
    """Return the node, its boot ID and the PID of a process that is to be registered."""
    found = await call.space.foreign.ask_where(Locate(pid))
    if found.error:
        raise SsiError(f"there is no process {pid}")
    node, pid = found.node, found.result  # a body may have another PID than its ghost
    if call.options.n or call.options.o:
        raise UsageError("-R registers one process: not with -n or -o")
    if any(one.run.pid == pid and one.is_held for one in Registry(call.cluster).list_instances()):
        raise SsiError(f"process {pid} is registered already")
    return node, view.boot_of(node), pid


async def _change(registry: Registry, action: str, options: argparse.Namespace) -> None:
    match action:
        case "q" | "Q":
            mode = Mode.QUIESCED if action == "q" else Mode.OFF
            await registry.set_mode(mode, kill=options.k and action == "Q")
        case "X":
            await registry.set_mode(Mode.ON)
        case "z":
            most = parse_count(options.z)
            if not 1 <= most <= MAX_SLOTS:
                raise UsageError(f"there may be 1 to {MAX_SLOTS} slots, not {most}")
            await registry.commit(Limit(most))
        case "x":
            numbers = await _find(registry, options, "D", "P", "S")
            await registry.commit(Clear(frozenset(numbers), options.k))
        case _:
            numbers = await _find(registry, options, "d", "p", "s", "g")
            await registry.drop(numbers, kill=options.k)


async def _find(registry: Registry, options: argparse.Namespace, *names: str) -> list[int]:
    """Return the slots that the options select."""
    given = [name for name in names if getattr(options, name) is not None]
    if len(given) != 1:
        raise UsageError(f"-x needs one of -{' -'.join(names)}", hint="spawndaemon --help")
    value = getattr(options, given[0])
    await registry.wait_read()
    is_selected = _make_test(given[0].lower(), value, exact=options.a)
    numbers = [one.slot.number for one in registry.list_instances() if is_selected(one)]
    if not numbers:
        what = {"d": "program", "p": "PID", "s": "slot", "g": "group"}[given[0].lower()]
        shown = " ".join(value) if isinstance(value, list) else value
        raise SsiError(f"no {what} {shown} is registered", hint="spawndaemon -L")
    return numbers


def _make_test(kind: str, value: str | list[str], *, exact: bool) -> Callable[[Instance], bool]:
    """Return a predicate that tells whether a slot is selected."""
    if kind == "d":
        path, *args = [value] if isinstance(value, str) else value or [""]
        return lambda one: (
            one.program.path == path and (not (args or exact) or one.program.args == tuple(args))
        )
    if kind == "g":
        return lambda one: one.program.group == value
    number = parse_count(str(value))
    return lambda one: number == (one.run.pid if kind == "p" else one.slot.number)


def _add_actions(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add("-r", metavar="FILE", help="register the program, or the group, that FILE describes")
    add("-R", metavar=("FILE", "PID"), nargs=2, help="as -r, for a program already running as PID")
    add(
        "-x",
        action="store_true",
        help="forget errors, and restart programs that are down; -k: also running programs",
    )
    add("-D", metavar="PATH", help="with -x: the program")
    add("-P", metavar="PID", help="with -x: the process")
    add("-S", metavar="SLOT", help="with -x: the slot")
    add(
        "-d",
        metavar="PATH",
        nargs=argparse.REMAINDER,
        help="deregister a program, by its path and by any arguments that follow the path",
    )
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
    add(
        "-v",
        metavar="FORM",
        nargs="+",
        help="with -L: human or machine (JSON), then processes or keepalive for a part",
    )


def _add_places(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add("-i", metavar="NODES", help="the allowed nodes, as 1-3,7 (default: cluster_wide)")
    add("-n", metavar="TIMES", help="the number of instances (default 1)")
    add("-o", action="store_true", help="one instance a node: without -n, on each node")
    add("-F", metavar="NODE", help="the program runs on NODE when NODE is up")
    add("-B", metavar="NODE", action="append", help="the next backup node; without -B: any node")
    add(
        "-Z",
        metavar="POLICY",
        help="where the program restarts: F_node (the default with "
        "-F), last_node (the default) or round_robin",
    )
    add("-U", action="store_true", help="the running program may be moved")
    add("-a", action="store_true", help="a path with other arguments counts as another program")
    add(
        "-c",
        metavar="WORD=STATUS",
        action="append",
        help="down: after this exit status the "
        "program stays down; reject: the program restarts on another node",
    )
