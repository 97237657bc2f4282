# SPDX-License-Identifier: GPL-2.0-or-later
"""clreg: the cluster's registers, small values that all nodes know alike.

Every living node knows a change when clreg returns. The change lasts while one such node lives.
"""

from __future__ import annotations

import re
from argparse import Namespace
from collections.abc import Mapping

from ssi.common.errors import Denied, ProtocolError, SsiError, UsageError
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.registers import (
    MAX_REGISTERS,
    MAX_VALUE,
    AddToRegister,
    DeleteRegister,
    Registers,
    SetRegister,
    check_name,
    parse_number,
)
from ssi.node.daemon.applets.arguments import Parser, emit, parsed
from ssi.node.userland.local import LocalServer, Output, Request

TIMEOUT_S = 10.0


class RegisterApplet:
    """The command."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def register(self, server: LocalServer) -> None:
        """Register the applet with `server`."""
        server.serve("clreg", parsed(_parser, self.run))

    async def run(self, options: Namespace, request: Request, output: Output) -> int:
        """List, show or change registers."""
        args: list[str] = options.args
        match args:
            case [] | ["list"]:
                values = dict(self._values())
                text = "".join(f"{name}={values[name]}\n" for name in sorted(values))
                await emit(output, options, values, text)
            case ["get", name]:
                await output.write(self._get(_check(name)) + "\n")
            case ["set" | "add" | "delete", *_] if request.uid != 0:
                raise Denied("only root may change registers")
            case ["set", name, value]:
                await self._set(_check(name), value)
            case ["add", name, amount]:
                await output.write(await self._add(_check(name), _parse_amount(amount)) + "\n")
            case ["delete", name]:
                await self._commit(DeleteRegister(_check(name)))
            case _:
                raise UsageError(f"{' '.join(args)!r:.80} is not understood", hint="clreg --help")
        return 0

    def _get(self, name: str) -> str:
        values = self._values()
        if name not in values:
            raise SsiError(f"there is no register {name!r}")
        return values[name]

    def _values(self) -> Mapping[str, str]:
        return self._cluster.state.registers.values

    async def _set(self, name: str, value: str) -> None:
        if len(value) > MAX_VALUE:
            raise UsageError(f"a value of {len(value)} characters; {MAX_VALUE} are the most")
        if (await self._commit(SetRegister(name, value))).get(name) != value:
            raise SsiError(f"there are {MAX_REGISTERS} registers already", hint="clreg delete")

    async def _add(self, name: str, amount: int) -> str:
        if parse_number(self._values().get(name, "0")) is None:
            raise UsageError(f"register {name!r} is no number")
        values = await self._commit(AddToRegister(name, amount))
        if name not in values:
            raise SsiError(f"there are {MAX_REGISTERS} registers already", hint="clreg delete")
        return values[name]

    async def _commit(self, operation: Operation[Registers]) -> Mapping[str, str]:
        state = await self._cluster.commit(operation, timeout_s=TIMEOUT_S)
        return state.registers.values


def _check(name: str) -> str:
    try:
        return check_name(name)
    except ProtocolError as error:
        raise UsageError(str(error)) from error


def _parse_amount(text: str) -> int:
    if not re.fullmatch(r"[+-]?[0-9]{1,18}", text):
        raise UsageError(f"{text!r} is no whole number")
    return int(text)


def _parser() -> Parser:
    parser = Parser(
        "clreg",
        "Values that all nodes know alike: list, get NAME, set NAME VALUE, add NAME AMOUNT (prints "
        "the new value), delete NAME. Root may change the values.",
    )
    parser.add_argument("--json", action="store_true", help="with list: print JSON")
    parser.add_argument("args", metavar="VERB", nargs="*", help="the action (default: list)")
    return parser


PARSERS = [_parser]
