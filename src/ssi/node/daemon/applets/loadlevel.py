# SPDX-License-Identifier: GPL-2.0-or-later
"""loadlevel, loads: whether work spreads over the nodes, each node's load, and the reasons."""

from __future__ import annotations

import dataclasses
import json
from argparse import Namespace

from ssi.common.errors import Denied, UsageError
from ssi.common.nodes import parse_node
from ssi.node.base.caller import read_caller
from ssi.node.cluster.cluster import Cluster
from ssi.node.daemon.applets.arguments import Parser, emit, parse_pid, parsed
from ssi.node.services.leveller.service import Leveller
from ssi.node.services.leveller.setting import (
    ALL,
    EVERYTHING,
    OFF,
    ON,
    change_setting,
    find_setting,
    name_node,
)
from ssi.node.userland.local import LocalServer, Output, Request


class Loadlevel:
    """The commands."""

    def __init__(self, cluster: Cluster, leveller: Leveller) -> None:
        self._cluster = cluster
        self._leveller = leveller

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        server.serve("loadlevel", parsed(_level_parser, self.level))
        server.serve("loads", parsed(_loads_parser, self.show_loads))

    async def level(self, words: Namespace, request: Request, output: Output) -> int:
        """Show or change the setting, or say why a process is where it is."""
        if words.words:
            return await self._explain(words, request, output)
        changes = [(name, value) for name, value in (
            (ALL, words.all), (EVERYTHING, words.everything),
            *([(name_node(parse_node(words.node[0])), _parse_switch(words.node[1]))]
              if words.node else []),
        ) if value]  # fmt: skip
        if changes and request.uid != 0:
            raise Denied("only root may switch the load leveller")
        for name, value in changes:
            await change_setting(self._cluster, name, value)
        if words.json or not changes:
            await output.write(self._render(as_json=words.json))
        return 0

    def _render(self, *, as_json: bool) -> str:
        setting = find_setting(self._cluster)
        members = sorted(self._cluster.state.view.members)
        off = [node for node in members if not setting.includes(node)]
        if as_json:
            shown = {
                "on": setting.is_on, "everything": setting.takes_everything,
                "nodes": {str(node): node not in off for node in members},
            }  # fmt: skip
            return json.dumps(shown) + "\n"
        if not setting.is_on:
            return "The load leveller is off.\n"
        whom = "all users' processes" if setting.takes_everything else (
            "registered programs, and processes below bash-ll"
        )  # fmt: skip
        but = f", but not on {', '.join(f'node{node}' for node in off)}" if off else ""
        return f"The load leveller is on{but}: it moves {whom}.\n"

    async def _explain(self, options: Namespace, request: Request, output: Output) -> int:
        match words := options.words:
            case ["why", word]:
                pid = parse_pid(word)
                node, moved, why = await self._leveller.explain(pid, read_caller(request.pid))
            case _:
                raise UsageError(f"{' '.join(words)!r:.80} is not understood", hint="loadlevel -h")
        shown = {"pid": pid, "node": node, "moved": moved, "why": why}
        how = f"came to node{node}" if moved else f"stays on node{node}"
        return await emit(output, options, shown, f"{pid} {how}: {why}\n")

    async def show_loads(self, words: Namespace, _: Request, output: Output) -> int:
        """Print each node's load."""
        loads = self._leveller.loads.list_all()
        if words.node:
            wanted = parse_node(words.node)
            if wanted not in loads:
                raise UsageError(f"nothing is known of node{wanted}")
            loads = {wanted: loads[wanted]}
        shown = [{"node": node, **dataclasses.asdict(load), "cost": round(load.cost, 2)}
                 for node, load in sorted(loads.items())]  # fmt: skip
        text = "".join(f"{node}: {load.wanted:.2f}\n" for node, load in sorted(loads.items()))
        return await emit(output, words, shown, text)


def _parse_switch(text: str) -> str:
    if text not in {ON, OFF}:
        raise UsageError(f"{text!r:.80} is neither on nor off")
    return text


def _level_parser() -> Parser:
    parser = Parser(
        "loadlevel",
        "Say whether work spreads over the nodes by itself, switch levelling (for root), or say "
        "why a process was moved or was not.",
        json=True,
    )
    parser.usage = (
        "loadlevel [--json] [-a on|off] [-n NODE on|off] [-e on|off]\n"
        "       loadlevel [--json] why PID"
    )
    parser.add_argument("-a", dest="all", choices=(ON, OFF), help="on all nodes")
    parser.add_argument("-n", dest="node", nargs=2, metavar=("NODE", "on|off"), help="on NODE")
    parser.add_argument(
        "-e", dest="everything", choices=(ON, OFF),
        help="all users' processes, not only registered programs and processes below bash-ll",
    )  # fmt: skip
    parser.add_argument("words", metavar="why PID", nargs="*", help="a process of any node")
    return parser


def _loads_parser() -> Parser:
    parser = Parser("loads", "Print how many CPUs each node's processes would use.", json=True)
    parser.add_argument("-n", dest="node", metavar="NODE", help="only the load of NODE")
    return parser


PARSERS = [_level_parser, _loads_parser]
