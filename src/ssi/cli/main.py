# SPDX-License-Identifier: GPL-2.0-or-later
"""The entry point of `ssi`: parses the arguments, runs a subcommand, and prints its error."""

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

from ssi.cli.output import finish_output, print_line
from ssi.common.errors import SsiError, UsageError
from ssi.host.paths import CLUSTER_CONFIG

VERSION = "0.1.0"
"""As in pyproject.toml."""

GROUPS = {
    "clusters and nodes": {
        "start": "start a cluster",
        "add": "start more nodes in a running cluster",
        "rm": "crash nodes, as a power failure would",
        "stop": "shut down a cluster or some of its nodes",
        "cordon": "stop giving new work to a node",
        "drain": "move all work of a node to other nodes",
        "uncordon": "give work to a cordoned or drained node again",
        "pause": "freeze all nodes and their clocks",
        "resume": "resume a paused cluster",
        "ls": "list the clusters",
        "publish": "forward ports of this host to the cluster address",
    },
    "working in a cluster": {
        "console": "attach to a node's console",
        "exec": "run a command in a node",
        "cp": "copy files to or from a node",
        "ssh-config": "print a configuration for ssh, scp, rsync and Ansible",
        "ps": "list the processes of all nodes",
        "kill": "send a signal to processes on any node",
        "migrate": "move processes to another node",
    },
    "monitors": {
        "top": "show nodes, processes and events in this terminal",
        "web": "show the cluster in a browser",
        "events": "print events, such as lost nodes and migrations",
        "metrics": "print metrics for Prometheus",
        "logs": "print the merged logs of the nodes and the supervisor",
    },
    "faults and debugging": {
        "net": "inject network faults into the cluster's interconnect",
        "fault": "inject faults into the software that you test",
        "gdb": "debug a node's kernel",
        "tasks": "show where the tasks of a node's ssid are waiting",
    },
    "images and disks": {
        "build": "build the kernel, the ramdisk and the root image",
        "snapshot": "save and restore a cluster's disks",
        "root": "check or enlarge a stopped cluster's root file system",
    },
    "physical nodes": {
        "create": "make this machine the first node of a new cluster",
        "addnode": "add a physical node to the cluster",
        "rmnode": "remove a physical node from the cluster",
        "renew": "upgrade ssi or the kernel on all physical nodes",
    },
    "this host": {
        "autostart": "start a cluster whenever this host boots",
        "doctor": "check whether this host can run clusters",
        "bug-report": "write an archive with versions and logs for a bug report",
        "clean": "remove what crashed clusters have left behind",
        "completion": "print a completion script for a shell",
    },
}
"""The subcommands and their summaries, as `ssi -h` lists them. Each has a module here."""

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
"""Subcommands of similar tools, each with the subcommand that does the same job here."""

INTERRUPTED = 128 + signal.SIGINT


class _WithoutVerbs(argparse.RawDescriptionHelpFormatter):
    """Omits argparse's flat list of subcommands. SUPPRESS would hide them from completion too."""

    def add_argument(self, action: argparse.Action) -> None:
        if action.nargs != argparse.PARSER:
            super().add_argument(action)


class _PrintVersions(argparse.Action):
    """Prints the versions and exits, before argparse can miss the subcommand."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object, **__: object) -> None:
        from ssi.host.versions import render_versions  # noqa: PLC0415 - it loads the build

        print_line(render_versions(VERSION))
        finish_output()
        parser.exit()


def _render_groups() -> str:
    lines = []
    for title, verbs in GROUPS.items():
        lines.append(f"{title}:")
        lines.extend(f"  {verb:16}{summary}" for verb, summary in verbs.items())
        lines.append("")
    lines.append("Run `ssi help SUBCOMMAND` to see the options of a subcommand.")
    lines.append("The manual is share/doc/ssi/html/index.html under the installation's prefix.")
    return "\n".join(lines)


def make_parser(only: str | None = None) -> argparse.ArgumentParser:
    """Return the parser of the subcommand `only`, or of all for completion and the manual.

    Loading all modules takes half a second, which would slow down a script with many commands.
    """
    parser = argparse.ArgumentParser(
        prog="ssi",
        description="Run single system image clusters of virtual or physical nodes.",
        epilog=_render_groups(),
        formatter_class=_WithoutVerbs,
    )
    parser.add_argument(
        "--version",
        action=_PrintVersions,
        nargs=0,
        help="print the versions of ssi and of the programs that it patches",
    )
    parser.add_argument(
        "-H", metavar="[USER@]HOST", help="run the subcommand on another machine, through ssh"
    )
    verbs = parser.add_subparsers(metavar="SUBCOMMAND", required=True)
    for verb in [only] if only else VERBS:
        module = importlib.import_module(f"ssi.cli.{verb.replace('-', '_')}")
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
    """Raise UsageError for an unknown subcommand; argparse would only list them all."""
    if arguments and not arguments[0].startswith("-") and arguments[0] not in VERBS:
        near = [ELSEWHERE[arguments[0]]] if arguments[0] in ELSEWHERE else []
        near = near or difflib.get_close_matches(arguments[0], VERBS, n=1)
        raise UsageError(
            f"unknown subcommand {arguments[0]!r}",
            hint=f"did you mean `ssi {near[0]}`?" if near else "`ssi -h` lists the subcommands",
        )


def _put_options_first(words: Sequence[str]) -> list[str]:
    """Move the options to the front: argparse rejects one before an optional last operand."""
    pairs = zip(["", *words], words, strict=False)
    ranks = [not (word.startswith("-") or last in {"-c", "--cluster"}) for last, word in pairs]
    return [words[at] for at in sorted(range(len(words)), key=ranks.__getitem__)]


def _translate(arguments: Sequence[str]) -> list[str]:
    """Rewrite the forms that argparse cannot parse, such as `help start` and `kill -9`."""
    match arguments:
        case ["help", *verb]:
            return [*verb[:1], "-h"]
        case ["kill", *rest]:
            return ["kill", *(re.sub("^-([0-9]+|[A-Z][A-Z0-9]+)$", r"-s\1", arg) for arg in rest)]
        case ["migrate", *rest] if "--check" in rest:
            raise UsageError(
                "only the `migrate` in a node has the option --check",
                hint="run `ssi exec NODE -- migrate --check PID` with any node that is up",
            )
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
    if args.H or CLUSTER_CONFIG.exists():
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
