# SPDX-License-Identifier: GPL-2.0-or-later
"""The node commands that control the cluster's init: `shutdown`, `reboot`, `telinit` and others."""

from __future__ import annotations

import dataclasses
import datetime as dt
import re
import time

from ssi.common.errors import SsiError, TimedOut, UsageError
from ssi.common.nodes import parse_node
from ssi.node.base.capabilities import Capability
from ssi.node.cluster.state.init import How, SetShutdown, Shutdown, ShutdownPhase
from ssi.node.cluster.state.inittab import LEVELS
from ssi.node.cluster.state.services import SetLevel
from ssi.node.cluster.state.view import LEFT, NodeState, View
from ssi.node.daemon.commands.command import (
    COMMIT_S,
    CommandParser,
    Invocation,
    add_node,
    check_root,
    command,
)
from ssi.node.services.drain.ended import describe
from ssi.node.services.init.events import wait_handled
from ssi.node.services.init.inittab import FILE, propose_inittab, read_inittab
from ssi.node.services.keepalive.longjobs import list_unsavable
from ssi.node.services.units.orders import propose_enabled

LEAVE_S = 120.0
MAX_TEXT = 1000
MAX_MINUTES = 60 * 24 * 365

LEVEL_MEANS = {"0": "poweroff", "6": "reboot"}
NOW = "Shut down all nodes of the cluster cleanly, starting now. Only root may do this."
REBOOT = "Shut down all nodes of the cluster cleanly, and boot them again. Only root may do this."


def parse_time(text: str, now: dt.datetime) -> float:
    """Return the Unix time meant by ``now``, ``+MINUTES`` or ``HH:MM``, or raise UsageError."""
    if text == "now":
        return now.timestamp()
    if (found := re.fullmatch(r"\+?(\d{1,6})", text)) and int(found[1]) <= MAX_MINUTES:
        return now.timestamp() + 60 * int(found[1])
    if (found := re.fullmatch(r"(\d{1,2}):(\d\d)", text)) and int(found[1]) < 24:
        hour, minute = int(found[1]), int(found[2])
        if minute < 60:
            then = now.replace(hour=hour, minute=minute, second=0, microsecond=0)
            if then <= now:
                then += dt.timedelta(days=1)
            return then.timestamp()
    raise UsageError(f"{text!r} is not a valid time", hint="use now, +MINUTES or HH:MM")


def _has_left(view: View, node: int) -> bool:
    """Return whether the last boot of `node` ended with an orderly shutdown."""
    ends = [one for one in view.transitions if (one.node, one.now) == (node, NodeState.KCLEANUP)]
    return not ends or ends[-1].cause == LEFT


def _add_shutdown_arguments(parser: CommandParser) -> None:
    how = parser.add_mutually_exclusive_group()
    for flags, value, text in (
        (("-P", "-h", "--poweroff"), "poweroff", "power off all nodes (the default)"),
        (
            ("-H", "--halt"),
            "halt",
            "same as --poweroff, because a virtual node exits when it halts",
        ),
        (("-r", "--reboot"), "reboot", "reboot all nodes"),
    ):
        how.add_argument(
            *flags, dest="how", action="store_const", const=value, default="poweroff", help=text
        )
    parser.add_argument("-c", dest="cancel", action="store_true", help="cancel a planned shutdown")
    parser.add_argument(
        "time",
        metavar="TIME",
        nargs="?",
        default="+1",
        help="when to shut down: now, +MINUTES or HH:MM (default: +1)",
    )
    parser.add_argument(
        "message",
        metavar="MESSAGE",
        nargs="*",
        help="a message to add to the warning that users receive",
    )


@command(
    "shutdown",
    "Shut down all nodes of the cluster in an orderly way. Only root may do this.",
    _add_shutdown_arguments,
)
async def _shutdown(call: Invocation) -> int:
    """Plan the shutdown of the whole cluster, or cancel it."""
    check_root(call.request, "shut the cluster down", Capability.SYS_BOOT)
    if call.options.cancel:
        await call.cluster.commit(SetShutdown(None), timeout_s=COMMIT_S)
        return 0
    now = dt.datetime.now().astimezone()
    moment = parse_time(call.options.time, now)
    await _plan(call, call.options.how, moment, " ".join(call.options.message))
    if call.options.time != "now":
        then = dt.datetime.fromtimestamp(moment).astimezone()
        await call.output.write(
            f"The cluster goes down at {then:%Y-%m-%d %H:%M:%S %Z}; `shutdown -c` cancels it.\n"
        )
    return 0


def _add_now_arguments(parser: CommandParser) -> None:
    for flags, how in (
        (("-p", "--poweroff"), "poweroff"),
        (("--halt",), "halt"),
        (("--reboot",), "reboot"),
    ):
        parser.add_argument(
            *flags, dest="how", action="store_const", const=how, help=f"act like `{how}`"
        )


@command("poweroff", NOW, _add_now_arguments)
@command("halt", NOW, _add_now_arguments)
@command("reboot", REBOOT, _add_now_arguments)
async def _go_down(call: Invocation) -> int:
    check_root(call.request, "shut the cluster down", Capability.SYS_BOOT)
    await _plan(call, call.options.how or call.request.name, time.time(), "")
    return 0


async def _warn_of_long_jobs(call: Invocation, node: int = 0) -> None:
    for line in await list_unsavable(call.cluster.state, call.ics, node):
        await call.output.error(f"{line}; it will repeat the work since its last checkpoint\n")


async def _plan(call: Invocation, how: str, moment: float, text: str) -> None:
    await _warn_of_long_jobs(call)
    by = f"user {call.request.uid} on node{call.cluster.node}"
    shutdown = Shutdown(How(how), moment, by, text[:MAX_TEXT], ShutdownPhase.PLANNED)
    await call.cluster.commit(SetShutdown(shutdown), timeout_s=COMMIT_S)


@command(
    "clusternode_shutdown",
    "Shut down one node in an orderly way. Only root may do this.",
    add_node,
    json=True,
)
async def _shut_node_down(call: Invocation) -> int:
    """Shut down one node, and return when it has left."""
    call.require_image()
    check_root(call.request, "shut a node down", Capability.SYS_BOOT)
    node = parse_node(call.options.node)
    view = call.view
    if view.state_of(node) is not NodeState.UP:
        raise SsiError(f"node{node} is {view.state_of(node)}, not UP")
    if view.alive == {node}:
        raise SsiError(
            f"node{node} is the last node", hint="`poweroff` shuts down the whole cluster"
        )
    cause = f"clusternode_shutdown by user {call.request.uid} on node{call.cluster.node}"
    for are_away in False, True:
        call.endings.take(node, are_away=are_away)  # of an earlier boot
    await _warn_of_long_jobs(call, node)
    await wait_handled(call.cluster, node)
    await call.cluster.commit_state(node, NodeState.SHUTDOWN, cause, timeout_s=COMMIT_S)
    # The services have timeouts of their own.
    await call.cluster.changes.wait_for(lambda: call.view.state_of(node) is not NodeState.SHUTDOWN)
    if not await call.cluster.changes.wait_within(LEAVE_S, lambda: node not in call.view.alive):
        raise TimedOut(
            f"node{node} is still {call.view.state_of(node)} after {LEAVE_S:.0f} s",
            hint="the node's log gives the reason for the delay",
        )
    ended = call.endings.take(node, are_away=False)
    lines = [describe(one, is_away=False) for one in ended]
    lines += [describe(one, is_away=True) for one in call.endings.take(node, are_away=True)]
    for line in lines:
        await call.output.error(f"{line}\n")
    await call.emit({"ended": [dataclasses.asdict(process) for process in ended]}, "")
    if not _has_left(call.view, node):
        raise SsiError(
            f"node{node} crashed or was killed before its shutdown was complete",
            hint="the node's log gives the reason",
        )
    return 0


def _add_telinit_arguments(parser: CommandParser) -> None:
    parser.add_argument(
        "level",
        metavar="LEVEL",
        help="the new runlevel: 0 (power off), 1 to 5, 6 (reboot) or S; or q, to read "
        "/etc/inittab.ssi again",
    )


@command(
    "telinit",
    "Change the runlevel of the cluster, or make init read /etc/inittab.ssi again. Only root may "
    "do this.",
    _add_telinit_arguments,
)
async def _telinit(call: Invocation) -> int:
    """Change the runlevel, or read inittab.ssi again."""
    check_root(call.request, "control init", None)
    level = call.options.level.upper()
    if level == "Q":
        inittab = await read_inittab()
        for fault in inittab.faults:
            await call.output.error(f"/{FILE}: {fault}\n")
        propose_inittab(call.cluster, inittab)
        await propose_enabled(call.cluster, call.supervisor, strict=True)
        return 1 if inittab.faults else 0
    if level in LEVEL_MEANS:
        check_root(call.request, "shut the cluster down", Capability.SYS_BOOT)
        await _plan(call, LEVEL_MEANS[level], time.time(), "")
    elif level in set(LEVELS):
        await call.cluster.commit(SetLevel(level), timeout_s=COMMIT_S)
    else:
        raise UsageError(f"{call.options.level!r} is not a runlevel", hint="use 0 to 6, S or q")
    return 0


@command(
    "runlevel",
    "Print the previous and the current runlevel. N means that there was no previous runlevel.",
    json=True,
)
async def _runlevel(call: Invocation) -> int:
    init = call.cluster.state.init
    if not init.level:
        raise SsiError("the runlevel is unknown, because init has not read /etc/inittab.ssi yet")
    previous = init.previous or "N"
    shown = {"previous": previous, "level": init.level}
    return await call.emit(shown, f"{previous} {init.level}\n")
