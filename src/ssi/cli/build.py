# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi build`: make the kernel, the ramdisk and the root, if they are stale."""

from __future__ import annotations

import argparse
import dataclasses
import signal
import time
from pathlib import Path

from ssi.cli.output import add_json, print_json, print_line
from ssi.cli.progress import render_time, reporting
from ssi.cli.table import print_table
from ssi.host.build.artifacts import MADE, BuildOptions, BuildStatus, build, list_status

SHOWN = {
    "kernel": ("kernel",), "ramdisk": ("userland", "ramdisk"), "root": ("userland", "root"),
    "all": ("kernel", "userland", "ramdisk", "root"),
}  # fmt: skip


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("what", nargs="?", choices=tuple(MADE), default="all",
                        help="the images to build (default all)")  # fmt: skip
    parser.add_argument("--source", type=Path, metavar="PATH",
                        help="kernel sources: a tarball or a tree, not Debian's")  # fmt: skip
    parser.add_argument("--suite", default="trixie", help="the root's Debian (default trixie)")
    parser.add_argument("--include", default="", metavar="PACKAGE,…", help="packages to add")
    parser.add_argument("--recipe", type=Path, metavar="FOLDER",
                        help="how another distribution becomes the root")  # fmt: skip
    parser.add_argument("--force", action="store_true", help="rebuild fresh images, too")
    parser.add_argument("--status", action="store_true",
                        help="only show which images are stale, and why")  # fmt: skip
    add_json(parser)


def _options(args: argparse.Namespace) -> BuildOptions:
    words = args.include.replace(",", " ").split()
    return BuildOptions(
        source=args.source, suite=args.suite, include=tuple(words), recipe=args.recipe,
        force=args.force,
    )  # fmt: skip


def build_with_progress(what: str, options: BuildOptions) -> None:
    """Build, and show the progress on standard error."""
    # SIGTERM and SIGHUP end the build's child processes, as Ctrl-C does.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    begin = time.monotonic()
    with reporting() as report:
        build(what, options, report)
        report.note(f"done in {render_time(time.monotonic() - begin)}")


def _show_status(statuses: list[BuildStatus]) -> None:
    rows = [
        {"name": status.name, "size": f"{status.size / 1e6:.0f} MB",
         "state": status.stale or "fresh"}
        for status in statuses
    ]  # fmt: skip
    print_table(rows, {"name": "NAME", "state": "STATE", "size": "SIZE"})


def run(args: argparse.Namespace) -> int:
    """Build the images, or print their status."""
    options = _options(args)
    if not args.status:
        build_with_progress(args.what, options)
    statuses = [
        status for status in list_status(options) if status.name.split()[0] in SHOWN[args.what]
    ]
    if args.json:
        print_json([dataclasses.asdict(status) for status in statuses])
    elif args.status:
        _show_status(statuses)
    else:
        for status in statuses:
            print_line(status.path)
    return 0
