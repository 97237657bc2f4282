# SPDX-License-Identifier: GPL-2.0-or-later
"""A command's arguments, parsed for a caller elsewhere: argparse that neither prints nor exits."""

from __future__ import annotations

import argparse
import functools
import json
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

from ssi.common.errors import Denied, UsageError
from ssi.node.userland.local import Applet, Output, Request


class _Help(Exception):
    """The caller asked for help; the argument is the help text."""


def _formatter(prog: str) -> argparse.HelpFormatter:
    # Not the width of whatever terminal the daemon was started from.
    return argparse.HelpFormatter(prog, width=80)


class Parser(argparse.ArgumentParser):
    """Parses an applet's arguments; raises UsageError for wrong ones."""

    def __init__(self, name: str, description: str, *, json: bool = False) -> None:
        """With `json` the parser has the option --json."""
        super().__init__(
            prog=name, description=description, formatter_class=_formatter, allow_abbrev=False,
            conflict_handler="resolve",  # shutdown -h is older than help
        )  # fmt: skip
        if json:
            self.add_argument("--json", action="store_true", help="print JSON")

    def error(self, message: str) -> NoReturn:
        """Raise instead of exit."""
        raise UsageError(message, hint=f"{self.prog} --help")

    def exit(self, status: int = 0, message: str | None = None) -> NoReturn:  # noqa: ARG002
        """Raise instead of exit; help comes here after it was printed."""
        raise _Help(self.format_help())

    def _print_message(self, message: str, file: object = None) -> None:
        """Print nothing: the exception that `exit` raises carries the text."""


async def parse(parser: Parser, request: Request, output: Output) -> Any | None:  # noqa: ANN401
    """Return the parsed options of `request`; None if they ask for help, which is then written."""
    try:
        return parser.parse_args(list(request.argv[1:]))
    except _Help as text:
        await output.write(str(text))
        return None


def parse_pid(text: str) -> int:
    """Return the PID in `text`, or raise UsageError."""
    if not (text.isascii() and text.isdigit() and len(text) <= 7 and int(text)):
        raise UsageError(f"{text!r} is no PID")
    return int(text)


def check_root(uid: int, what: str) -> None:
    """Raise Denied unless `uid` is root's."""
    if uid != 0:
        raise Denied(f"only root may {what}")


async def emit(
    output: Output, options: argparse.Namespace, value: object, text: str, indent: int | None = None
) -> int:
    """Write `value` for --json, else `text`; return the status 0."""
    await output.write(json.dumps(value, indent=indent) + "\n" if options.json else text)
    return 0


Command = Callable[[argparse.Namespace, Request, Output], Awaitable[int]]
"""Runs a command with its parsed options; returns the exit status."""


def parsed(make: Callable[[], Parser], command: Command) -> Applet:
    """Return the applet that gives `command` its arguments, parsed by the parser from `make`."""
    # Cached: a node takes longer to build a parser than for all the rest of an answer.
    make = functools.cache(make)

    async def run(request: Request, output: Output) -> int:
        options = await parse(make(), request, output)
        return 0 if options is None else await command(options, request, output)

    return run
