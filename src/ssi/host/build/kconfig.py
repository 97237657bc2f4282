# SPDX-License-Identifier: GPL-2.0-or-later
"""Merges the kernel's configuration fragments, and checks that Kconfig has accepted them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.textfile import read_text
from ssi.host.paths import IMAGE

FRAGMENTS = IMAGE / "kernel"

SET = re.compile(r"(CONFIG_\w+)=(.*)")
UNSET = re.compile(r"# (CONFIG_\w+) is not set")


def parse_config(text: str) -> dict[str, str]:
    """Return the options in `text`, a fragment or a .config; an unset option is ``n``."""
    options = {}
    for line in text.splitlines():
        if matched := SET.fullmatch(line.strip()):
            options[matched[1]] = matched[2]
        elif matched := UNSET.fullmatch(line.strip()):
            options[matched[1]] = "n"
    return options


def list_fragments(driver: str = "") -> list[Path]:
    """Return the fragments of all kernels, and that of a driver's kernel."""
    own = [FRAGMENTS / f"drivers/{driver}.config"] if driver else []
    return [*sorted(FRAGMENTS.glob("*.config")), *own]


def merge_fragments(fragments: Iterable[Path]) -> dict[str, str]:
    """Return the options of all `fragments`; conflicting values are an error."""
    merged: dict[str, str] = {}
    origin: dict[str, str] = {}
    for path in fragments:
        for name, value in parse_config(read_text(path)).items():
            if merged.get(name, value) != value:
                raise BuildError(
                    f"{name} is {merged[name]} in {origin[name]} and {value} in {path.name}"
                )
            merged[name], origin[name] = value, path.name
    return merged


def render_config(options: Mapping[str, str]) -> str:
    """Return `options` as Kconfig reads them."""
    return "".join(f"{name}={value}\n" for name, value in options.items())


def find_lost(wanted: Mapping[str, str], result: Mapping[str, str]) -> list[str]:
    """Return the options whose value in `result` is not the `wanted` one, as NAME=WANTED."""
    return [f"{name}={value}" for name, value in wanted.items() if result.get(name, "n") != value]


def check_survival(wanted: Mapping[str, str], config: Path) -> None:
    """Raise BuildError, with a list of the options, if Kconfig has dropped any wanted ones."""
    if lost := find_lost(wanted, parse_config(config.read_text())):
        raise BuildError(
            f"the kernel's configuration lost {', '.join(lost)}",
            hint="a dependency is missing, or the option has another name in this version of "
            "Linux: search for it with / in `make menuconfig`, and correct "
            "image/kernel/*.config",
        )
