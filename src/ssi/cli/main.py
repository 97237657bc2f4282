# SPDX-License-Identifier: GPL-2.0-or-later
"""The command `ssi`: parse, dispatch, print an expected error, exit with its status."""

from __future__ import annotations

import argparse
import difflib
import importlib
import os
import re
import signal
import sys
import warnings
from collections.abc import Sequence

from ssi.cli.output import finish_output
from ssi.common.errors import SsiError, UsageError
from ssi.host.paths import CHARTER

VERSION = "0.1.0"
"""As in pyproject.toml."""

GROUPS = {
    "clusters and nodes": {
        "start": "start a cluster",
        "add": "boot more nodes",
        "rm": "crash nodes",
        "stop": "stop a cluster",
        "cordon": "give a node no new work",
        "drain": "move all work of a node to other nodes",
        "uncordon": "let a cordoned or drained node work again",
        "pause": "let all nodes and their clocks stand still",
        "resume": "let a paused cluster go on",
        "ls": "list the clusters",
        "publish": "lead ports of this host to the cluster's address",
    },
    "work in a cluster": {
        "console": "attach to a node's console",
        "exec": "run a command in a node",
        "cp": "copy files into a node or out of it",
        "ps": "list the processes of all nodes",
        "kill": "send a signal to processes of any node",
        "migrate": "move processes to another node",
    },
    "monitors": {
        "top": "show nodes, processes and events in this terminal",
        "web": "show the cluster in a browser",
        "events": "print nodeups, nodedowns, takeovers and moves",
        "metrics": "print metrics for Prometheus",
        "logs": "show the logs of nodes and supervisor, in order",
    },
    "faults and debugging": {
        "net": "cut, slow down and heal the virtual network",
        "fault": "give your software faults that the cluster survives",
        "gdb": "debug a node's kernel",
        "tasks": "show where the tasks of a node's daemon wait",
    },
    "images and disks": {
        "build": "build kernel, ramdisk and root",
        "snapshot": "save and restore a cluster's disks",
        "root": "check or enlarge a stopped cluster's root",
    },
    "real machines": {
        "create": "make this machine the first node of a real cluster",
        "addnode": "add a real machine to the cluster",
        "rmnode": "take a real machine out of the cluster",
        "renew": "give real machines a new ssi or kernel",
    },
    "this host": {
        "autostart": "start a cluster at each boot of this host",
        "doctor": "check this machine's requirements",
        "clean": "remove the leftovers of a crash",
        "completion": "print a shell's completion script",
    },
}
"""The verbs and their summaries, as `ssi -h` lists them; each verb is a module here."""

VERBS = {verb: summary for group in GROUPS.values() for verb, summary in group.items()}

ELSEWHERE = {
    "status": "ls",
    "list": "ls",
    "shell": "exec",
    "ssh": "exec",
    "run": "exec",
    "fsck": "root check",
    "grow": "root grow",
}
"""Verbs of similar tools, and the verb that does their job here."""

INTERRUPTED = 128 + signal.SIGINT


class _WithoutVerbs(argparse.RawDescriptionHelpFormatter):
    """Omits argparse's flat list of verbs. SUPPRESS would hide them from completion too."""

    def add_argument(self, action: argparse.Action) -> None:
        if action.nargs != argparse.PARSER:
            super().add_argument(action)


def _render_groups() -> str:
    lines = []
    for title, verbs in GROUPS.items():
        lines.append(f"{title}:")
        lines.extend(f"  {verb:16}{summary}" for verb, summary in verbs.items())
        lines.append("")
    return "\n".join([*lines, "`ssi help VERB` shows the options of a verb."])


def make_parser(only: str | None = None) -> argparse.ArgumentParser:
    """Return the parser of the verb `only`, or of all verbs for completion and the manual.

    All of the modules take half a second to load, which a script with many commands would notice.
    """
    parser = argparse.ArgumentParser(
        prog="ssi",
        description="Run single system image clusters of virtual nodes or real machines.",
        epilog=_render_groups(),
        formatter_class=_WithoutVerbs,
    )
    parser.add_argument("--version", action="version", version=f"ssi {VERSION}")
    parser.add_argument("-H", metavar="[USER@]HOST", help="run the verb on that machine, by ssh")
    verbs = parser.add_subparsers(metavar="VERB", required=True)
    for verb in [only] if only else VERBS:
        module = importlib.import_module(f"ssi.cli.{verb}")
        text = (module.__doc__ or "").strip()
        # A description of several lines is laid out already.
        layout = argparse.RawDescriptionHelpFormatter if "\n" in text else argparse.HelpFormatter
        subparser = verbs.add_parser(
            verb, help=VERBS[verb], description=text, formatter_class=layout
        )
        module.add_arguments(subparser)
        subparser.set_defaults(run=module.run)
    return parser


def _check_verb(arguments: Sequence[str]) -> None:
    """Raise UsageError for a first argument that is no verb; argparse would only list them all."""
    if arguments and not arguments[0].startswith("-") and arguments[0] not in VERBS:
        near = [ELSEWHERE[arguments[0]]] if arguments[0] in ELSEWHERE else []
        near = near or difflib.get_close_matches(arguments[0], VERBS, n=1)
        raise UsageError(
            f"there is no verb {arguments[0]!r}",
            hint=f"did you mean `ssi {near[0]}`?" if near else "`ssi -h` lists them",
        )


def _put_options_first(words: Sequence[str]) -> list[str]:
    """argparse takes no option before a last operand that may be missing."""
    pairs = zip(["", *words], words, strict=False)
    ranks = [not (word.startswith("-") or last in {"-c", "--cluster"}) for last, word in pairs]
    return [words[at] for at in sorted(range(len(words)), key=ranks.__getitem__)]


def _translate(arguments: Sequence[str]) -> list[str]:
    """Return `arguments` with the forms that argparse cannot read rewritten: help VERB, kill -9."""
    match arguments:
        case ["help", *verb]:
            return [*verb[:1], "-h"]
        case ["kill", *rest]:
            return ["kill", *(re.sub("^-([0-9]+|[A-Z][A-Z0-9]+)$", r"-s\1", arg) for arg in rest)]
        case ["snapshot" | "root" as verb, *rest]:
            return [verb, *_put_options_first(rest)]
    return list(arguments)


def _run(arguments: Sequence[str]) -> int:
    skipped = (
        0 if not arguments or not arguments[0].startswith("-H") else 1 + (arguments[0] == "-H")
    )
    rest = _translate(arguments[skipped:])
    arguments = [*arguments[:skipped], *rest]
    _check_verb(rest)
    args = make_parser(rest[0] if rest and rest[0] in VERBS else None).parse_args(arguments)
    if args.H or CHARTER.exists():
        from ssi.cli import machines  # noqa: PLC0415 - virtual clusters need not load the module

        if args.H:
            machines.run_by_ssh(args.H, rest, args)
        args.run = machines.VERBS.get(rest[0], args.run)
    return int(args.run(args))


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return its exit status."""
    arguments = sys.argv[1:] if argv is None else argv
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:  # see __main__
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        status = _run(arguments)
        finish_output()
    except SsiError as error:
        sys.stderr.write(f"ssi: {error}\n")
        if error.hint:
            sys.stderr.write(f"ssi: hint: {error.hint}\n")
        return error.exit_status
    except KeyboardInterrupt:
        # Half-initialised asyncio objects print warnings when they are collected.
        sys.unraisablehook = lambda _: None
        warnings.simplefilter("ignore")
        sys.stderr.write("ssi: interrupted\n")
        return INTERRUPTED
    except BrokenPipeError:
        # The reader of stdout has gone; Python must not retry the buffered output at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 128 + signal.SIGPIPE
    return status


def run_installed() -> int:
    """Run a command that pip or apt has installed; `ssi-start` is `ssi start`."""
    verb = sys.argv[0].rpartition("/")[2].partition("ssi-")[2]
    return main([verb, *sys.argv[1:]] if verb else None)
