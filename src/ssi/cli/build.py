# SPDX-License-Identifier: GPL-2.0-or-later
"""Build the kernel, the ramdisk and the root image, if they are missing or out of date."""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from ssi.cli.output import add_json, print_json, print_line, talk
from ssi.cli.progress import render_duration, reporting
from ssi.cli.table import print_table
from ssi.common.errors import UsageError
from ssi.common.textfile import read_text
from ssi.host.build.artifacts import MADE, BuildStatus, build, describe_file, list_status
from ssi.host.build.dkms import dkms_artifact
from ssi.host.build.machinekernel import headers_of, machine_kernel_artifact
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.plan import ensure, explain_stale
from ssi.host.build.preconditions import PendingBuild, require_build
from ssi.host.build.remembered import MACHINE, recall_source, remember_source
from ssi.host.cluster.spec import list_kept
from ssi.host.config import parse_root_size
from ssi.host.disk import is_root_image
from ssi.host.drivers import make_driver
from ssi.host.nodes.choice import NAMES, parse_choice
from ssi.host.paths import state_dir

SHOWN = {
    "ramdisk": ("userland", "ramdisk"),
    "root": ("userland", "root"),
    "all": ("kernel", "userland", "ramdisk", "root"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "what",
        nargs="?",
        choices=tuple(MADE),
        default="all",
        help="the images to build (default: all)",
    )
    source = parser.add_mutually_exclusive_group()
    source.add_argument(
        "--source",
        type=Path,
        metavar="PATH",
        help="build the kernel from this tarball or source tree, in later builds too",
    )
    source.add_argument(
        "--default-source",
        action="store_true",
        help="forget --source, and use Debian's sources again",
    )
    parser.add_argument(
        "--driver",
        choices=NAMES,
        help="build the kernel for this driver; otherwise the first start with it does that",
    )
    parser.add_argument(
        "--machine",
        action="store_true",
        help="build the kernel for physical nodes, as Debian packages",
    )
    parser.add_argument(
        "--dkms",
        action="store_true",
        help="build only the gfs2 and dlm modules, for physical nodes that run Debian's kernel",
    )
    parser.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="with --machine: use this kernel configuration instead of Debian's",
    )
    parser.add_argument(
        "--lsmod",
        type=Path,
        metavar="FILE",
        help="with --machine: build only the drivers in FILE, which is the output of lsmod",
    )
    parser.add_argument("--suite", help=f"the Debian release of the root image (default: {SUITE})")
    parser.add_argument(
        "--include",
        default="",
        metavar="PACKAGE,…",
        help="additional packages to install in the root image",
    )
    parser.add_argument(
        "--recipe",
        type=Path,
        metavar="DIRECTORY",
        help="build the root image with this recipe, for example for another distribution",
    )
    parser.add_argument(
        "--from",
        dest="origin",
        type=Path,
        metavar="FILE",
        help="make the root image from a tar archive, an OCI or Docker archive, or a directory",
    )
    parser.add_argument(
        "-o",
        "--output",
        type=Path,
        metavar="IMAGE",
        help="write the root image to this file, for use with `ssi start -r`",
    )
    parser.add_argument("--size", metavar="SIZE", help="the size of the root image (default: 8G)")
    parser.add_argument(
        "--force", action="store_true", help="rebuild the images even if they are up to date"
    )
    parser.add_argument(
        "--status",
        action="store_true",
        help="build nothing; show which images are out of date, and why",
    )
    add_json(parser)


@contextlib.contextmanager
def building() -> Iterator[Report]:
    """Yield a report that shows the progress of a build on standard error."""
    # SIGTERM and SIGHUP terminate the build's child processes, as Ctrl-C does.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    begin = time.monotonic()
    with reporting() as report:
        yield report
        report.note(f"done in {render_duration(time.monotonic() - begin)}")


def _read_option(option: str, file: Path | None) -> str:
    if file and not (file.is_file() and file.stat().st_size):
        raise UsageError(f"{option} {file}: the file is missing or empty")
    return read_text(file) if file else ""


def _build_for_machines(args: argparse.Namespace) -> list[BuildStatus]:
    if args.what != "kernel" or args.machine == args.dkms:
        raise UsageError("use either `ssi build kernel --machine` or `ssi build kernel --dkms`")
    choice = _read_option("--config", args.config), _read_option("--lsmod", args.lsmod)
    if args.dkms:
        artifact = dkms_artifact()
    else:
        source = args.source or (None if args.default_source else recall_source(MACHINE))
        artifact = machine_kernel_artifact(source, *choice)
    if not args.status:
        if args.machine and (args.force or explain_stale(artifact)):
            require_build(PendingBuild(made=frozenset({"kernel"})))
        with building() as report:
            ensure(artifact, report, force=args.force)
        if args.machine and (args.source or args.default_source):
            remember_source(MACHINE, args.source)
    stale = explain_stale(artifact) or ""
    paths = [artifact.path]
    if args.machine:
        paths.append(headers_of(artifact.path))
    return [
        BuildStatus(path.stem, str(path), stale, path.stat().st_size if path.exists() else 0)
        for path in paths
    ]


def _check_output(path: Path) -> None:
    if not (path.parent.is_dir() and os.access(path.parent, os.W_OK)):
        raise UsageError(f"-o {path}: {path.parent} is not a writable directory")
    if path.exists() and not is_root_image(path) and (not path.is_file() or path.stat().st_size):
        raise UsageError(f"-o {path} would overwrite something that is not a root image")
    if path.resolve().is_relative_to(state_dir().resolve()):
        raise UsageError(
            f"-o {path} is inside the directory in which ssi stores its clusters",
            hint="choose another directory",
        )


def _build_images(args: argparse.Namespace) -> list[BuildStatus]:
    if args.origin and (args.suite or args.include or args.recipe):
        raise UsageError("--from cannot be combined with --suite, --include or --recipe")
    if args.output:
        _check_output(args.output)
    options = BuildOptions(
        args.source,
        SUITE if args.suite is None else args.suite,
        tuple(args.include.replace(",", " ").split()),
        args.recipe,
        args.force,
        args.origin,
        parse_root_size(args.size, "--size"),
        args.default_source,
    )
    driver = make_driver(parse_choice(args.driver, None))
    if not args.status:
        with building() as report:
            build(args.what, options, report, args.output, driver)
        if args.output:
            return [describe_file("root", args.output)]
        if args.origin and list_kept():
            talk(
                "existing clusters keep their own root disks; run `ssi start --new` to use the "
                "new image"
            )
    statuses = list_status(options, driver)
    if args.what == "kernel":
        return [one for one in statuses if one.name == driver.build.name]
    return [one for one in statuses if one.name.split()[0] in SHOWN[args.what]]


def run(args: argparse.Namespace) -> int:
    """Build the images, or print their status."""
    if (args.origin or args.output or args.size) and "root" not in MADE[args.what]:
        raise UsageError("--from, -o and --size apply only to `ssi build root`")
    for_machines = args.machine or args.dkms or args.config or args.lsmod
    if args.driver and (for_machines or "kernel" not in MADE[args.what]):
        raise UsageError("--driver applies only to the kernel of virtual nodes")
    statuses = _build_for_machines(args) if for_machines else _build_images(args)
    if args.json:
        print_json(statuses)
    elif args.status:
        rows = ((one.name, one.stale or "fresh", f"{one.size / 1e6:.0f} MB") for one in statuses)
        print_table(("NAME", "STATE", "SIZE"), rows)
    else:
        for status in statuses:
            print_line(status.path)
    return 0
