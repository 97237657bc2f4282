# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi doctor`: check this machine's requirements for clusters, and show the remedies.

A requirement serves to run clusters, to build images, or to test. An "extra" item improves a
feature, and an "offer" item is a matter of taste.

The exit status is 1 when a requirement for running or building is missing.
"""

from __future__ import annotations

import argparse

from ssi.cli.output import add_json, print_json, print_line
from ssi.host.doctor import Check, State, examine_host
from ssi.host.packages import render_install
from ssi.host.paths import SHIPPED


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_json(parser)


def _render(state: str, need: str, name: str, found: str, remedy: str) -> str:
    return f"{state:8}  {need:5}  {name:22}  {found}{f' → {remedy}' if remedy else ''}"


def run(args: argparse.Namespace) -> int:
    """Print all requirements; return 1 when a needed one is not met."""
    checks: list[Check] = []
    for check in examine_host():
        if not args.json:
            if not checks:
                print_line(_render("State", "For", "What", "Found", "remedy"))
            print_line(_render(check.state, check.need, check.name, check.found, check.remedy))
        checks.append(check)
    if args.json:
        print_json(checks)
    elif command := render_install(shipped=SHIPPED.exists()):
        print_line(f"\nThis command installs the missing packages:\n{command}")
    return int(any(check.state is State.MISSING for check in checks))
