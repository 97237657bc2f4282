# SPDX-License-Identifier: GPL-2.0-or-later
"""The manual page ssi(1), made from the command line's parser."""

from __future__ import annotations

import argparse

WIDTH = 78

HEAD = """\
.TH SSI 1 "" "ssi {version}" "User Commands"
.SH NAME
ssi \\- run single system image clusters of virtual nodes
.SH SYNOPSIS
.B ssi
.I VERB
[\\fIOPTION\\fR]... [\\fIARGUMENT\\fR]...
.SH DESCRIPTION
"""


def _quote(text: str) -> str:
    """Return lines that troff prints as they are."""
    lines = text.replace("\\", "\\e").replace("-", "\\-").splitlines()
    return "".join(f"\\&{line}\n" if line[:1] in {".", "'"} else f"{line}\n" for line in lines)


def _format(prog: str) -> argparse.HelpFormatter:
    return argparse.RawDescriptionHelpFormatter(prog, width=WIDTH)


def render_manual(parser: argparse.ArgumentParser, version: str) -> str:
    """Return the page: the output of `ssi -h`, then of `ssi VERB -h` for each verb."""
    (verbs,) = (
        action.choices
        for action in parser._actions  # noqa: SLF001 - argparse has no other way to its subparsers
        if isinstance(action, argparse._SubParsersAction)  # noqa: SLF001 - the same
    )
    text = HEAD.format(version=version) + f".nf\n{_quote(parser.format_help())}.fi\n"
    for verb, subparser in verbs.items():
        subparser.formatter_class = _format
        text += f".SH {verb.upper()}\n.nf\n{_quote(subparser.format_help())}.fi\n"
    return text
