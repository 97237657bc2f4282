# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a program in a temporarily unpacked userland, with that userland's Python and loader."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from ssi.host.build.command import Command, run
from ssi.host.build.plan import remove


@contextlib.contextmanager
def unpacked(userland: Path, root: Path) -> Iterator[Path]:
    """Unpack the tar `userland` into the directory `root` for the duration of the block."""
    remove(root)
    root.mkdir()
    try:
        # Only root may make devices, so a plain file replaces the one needed device, /dev/null.
        run(Command(["tar", "-xf", userland, "-C", root, "--exclude=./dev/*"]))
        (root / "dev/null").touch()
        yield root
    finally:
        remove(root)


def run_inside(root: Path, *words: str) -> str:
    """Run a command whose root is the directory `root`; return the command's output."""
    user = ["--user", "--map-root-user"] if os.getuid() else []
    return run(Command(["unshare", *user, f"--root={root}", *words]))
