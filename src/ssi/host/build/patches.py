# SPDX-License-Identifier: GPL-2.0-or-later
"""Lists the patches of a series, and applies them to a source tree."""

from __future__ import annotations

import re
import textwrap
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.textfile import read_text, split_lines
from ssi.host.build.command import Command, run
from ssi.host.build.options import Report
from ssi.host.paths import IMAGE

PATCHES = IMAGE / "kernel/patches"

FUZZ = 1
"""With more fuzz, patch puts hunks into wrong functions of a new series."""

SHOWN_LINES = 60


def read_patches(comment: str | None = None, directory: Path | None = None) -> list[Path]:
    """Return the patches of a series, by default the kernel's, or only those with `comment`."""
    directory = directory or PATCHES
    lines = (line.partition("#") for line in split_lines(read_text(directory / "series")))
    return [
        directory / name.strip()
        for name, _, rest in lines
        if name.strip() and comment in {None, rest.strip()}
    ]


def _patch_command(patch: Path, tree: Path, option: str, fuzz: int = FUZZ) -> Command:
    always = "-p1", f"--fuzz={fuzz}", "--no-backup-if-mismatch", "--forward", "--batch", "--silent"
    return Command(["patch", *always, option, "-i", patch], cwd=tree)


def apply_patch(patch: Path, tree: Path, target: str, fuzz: int = FUZZ) -> None:
    """Apply one patch to the sources that errors call `target`; raises BuildError."""
    rejects = tree / "rejected"
    try:
        run(_patch_command(patch, tree, f"--reject-file={rejects}", fuzz))
    except BuildError as error:
        said = rejects.read_text(errors="replace") if rejects.exists() else str(error)
        hunks = textwrap.indent("\n".join(said.splitlines()[:SHOWN_LINES]), "  ")
        raise BuildError(
            f"{patch.name} does not apply to {target}:\n{hunks}",
            hint="use a version that image/kernel/series.toml lists, or see "
            "docs/internals/kernel.md",
        ) from error


def _fits(patch: Path, tree: Path) -> bool:
    try:
        run(_patch_command(patch, tree, "--dry-run"))
    except BuildError:
        return False
    return True


def read_kernel_version(tree: Path) -> str:
    """Return the version in the Makefile of `tree`."""
    if not (tree / "Makefile").is_file():
        raise BuildError("the kernel sources have no top-level Makefile")
    text = (tree / "Makefile").read_text()
    numbers = dict(re.findall(r"^(VERSION|PATCHLEVEL|SUBLEVEL)\s*=\s*(\d+)$", text, re.M))
    return ".".join(numbers.get(key, "0") for key in ("VERSION", "PATCHLEVEL", "SUBLEVEL"))


def apply_patches(tree: Path, report: Report, *, is_tested: bool) -> None:
    """Apply the series. For an untested version, skip speed-only patches that do not apply."""
    version = read_kernel_version(tree)
    optional = [] if is_tested else read_patches("speed")
    for patch in read_patches():
        if patch in optional and not _fits(patch, tree):
            report.note(
                f"warning: {patch.name} does not apply to Linux {version} and is left out; this "
                "patch only improves speed"
            )
        else:
            apply_patch(patch, tree, f"Linux {version}")
