# SPDX-License-Identifier: GPL-2.0-or-later
"""A baseline: a version in which each node had a localhost of its own.

The first use builds that version's kernel and root below build/older, which takes a quarter of an
hour. Run this module to build without measuring.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench.setting import NO_WINDOWS, find_images
from ssi.host.paths import TOP
from support.clusters import Cluster, Ssi
from support.history import unpack_commit
from support.person import Person

COMMIT = "fa0d57a"
OLDER = TOP / "build/older" / COMMIT
CACHE = OLDER / "cache"


def build_older() -> None:
    """Build the older version's images, unless they are there."""
    if not (OLDER / ".venv").exists() and not unpack_commit(COMMIT, OLDER, TOP / ".venv"):
        raise SystemExit(f"the history of this checkout does not reach back to {COMMIT}")
    environment = os.environ | {"XDG_CACHE_HOME": str(CACHE)}
    subprocess.run([OLDER / "bin/ssi", "build", "all"], env=environment, check=True)


@contextlib.contextmanager
def running_older(count: int) -> Iterator[Cluster]:
    """Run a cluster of the older version, in a home of its own."""
    build_older()
    with tempfile.TemporaryDirectory() as directory:
        person = Person(Path(directory), OLDER, None)
        (person.home / "run").mkdir(mode=0o700)
        (person.home / "cache").symlink_to(CACHE)
        ssi = Ssi(person, find_images())
        number = ssi.json("start", str(count), *NO_WINDOWS)["id"]
        try:
            yield Cluster(ssi, number, count)
        finally:
            person.settle()
            ssi("stop", str(number))


if __name__ == "__main__":
    build_older()
