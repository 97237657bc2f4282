# SPDX-License-Identifier: GPL-2.0-or-later
"""Check whether `ssi start` will work on this host, and show how to fix each problem.

The command checks the processor, seccomp or ptrace, executable memory files,
memory, resource limits and disk space. It uses the settings in ssi.toml and
ssiuml.conf. If there are no images yet, it also checks the requirements of a
build. It then boots a kernel with a volume, runs the network switch, opens an
uplink, and contacts the Debian mirror. It leaves no files behind.

A line marked "missing" means that a start would fail, and the exit status is
then 1. A line marked "optional" means only that a feature is unavailable or
that the nodes are slower. Until the images are built, the memory and disk space
that are needed include those of the build. In a checkout without images, the
command skips the boot and checks only the requirements.
"""

from __future__ import annotations

import argparse

from ssi.cli.output import add_json, print_json, print_line
from ssi.host.build.artifacts import has_shipped
from ssi.host.checks import Check, Fulfillment
from ssi.host.doctor import examine_host
from ssi.host.packages import render_install

HEADS = {
    "run": "Needed to run clusters",
    "build": "Needed to build the images",
    "extra": "Optional: without these, clusters lack a feature or run more slowly",
    "offer": "Optional: conveniences",
    "test": "Needed only for the tests of ssi itself",
}
FOR_DEBIAN = (
    "Needed to build a Debian root image (`ssi build root --from FILE` needs only the disk space)"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_json(parser)


def render_checks(checks: list[Check], *, shipped: bool) -> str:
    """Return the checks as text, grouped by what needs them."""
    lines = []
    for need, head in (HEADS | {"build": FOR_DEBIAN} if shipped else HEADS).items():
        if group := [one for one in checks if one.need == need]:
            lines.append(head if need == "run" else f"\n{head}")
        for one in group:
            remedy = one.remedy and f" → {one.remedy}"
            lines.append(f"{one.state:8}  {one.name:22}  {one.found}{remedy}")
    if commands := render_install(shipped=shipped):
        lines += ["", "To install the missing packages:", *commands]
    return "\n".join(lines)


def run(args: argparse.Namespace) -> int:
    """Print all requirements; return 1 when a needed one is not met."""
    shipped = has_shipped()
    checks = examine_host(shipped=shipped)
    if args.json:
        print_json(checks)
    else:
        print_line(render_checks(checks, shipped=shipped))
    return int(any(check.state is Fulfillment.MISSING for check in checks))
