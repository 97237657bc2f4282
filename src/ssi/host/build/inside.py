# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a program in a userland that is unpacked for it, as its own Python and loader have to."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from ssi.host.build.command import Command, run
from ssi.host.build.plan import remove


@contextlib.contextmanager
def unpacked(userland: Path, root: Path) -> Iterator[Path]:
    """Have the files of the tar `userland` in the folder `root` while inside."""
    remove(root)
    root.mkdir()
    try:
        # Only root may make devices, and one is needed.
        run(Command(["tar", "-xf", userland, "-C", root, "--exclude=./dev/*"]))
        (root / "dev/null").touch()
        yield root
    finally:
        remove(root)


def run_inside(root: Path, *words: str) -> str:
    """Run a command whose root is the folder `root`; return all that it printed."""
    user = ["--user", "--map-root-user"] if os.getuid() else []
    return run(Command(["unshare", *user, f"--root={root}", *words]))
