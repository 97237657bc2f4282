# SPDX-License-Identifier: GPL-2.0-or-later
"""A baseline: a version in which each node had a localhost of its own.

The first use builds that version's kernel and root in the cache, which takes a quarter of an
hour. Run this module to build without measuring.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench.setting import NO_WINDOWS, find_images
from ssi.host.paths import TOP
from support.clusters import Cluster, Ssi
from support.history import build_commit, unpack_commit
from support.person import Person

COMMIT = "fa0d57a"
OLDER = TOP / "build/older" / COMMIT


def build_older() -> Path:
    """Return the older version's cache; build its images unless they are there."""
    if not (OLDER / ".venv").exists() and not unpack_commit(COMMIT, OLDER, TOP / ".venv"):
        raise SystemExit(f"the history of this checkout does not reach back to {COMMIT}")
    return build_commit(COMMIT, OLDER).parents[1]


@contextlib.contextmanager
def running_older(count: int) -> Iterator[Cluster]:
    """Run a cluster of the older version, in a home of its own."""
    cache = build_older()
    with tempfile.TemporaryDirectory() as directory:
        person = Person(Path(directory), OLDER, None)
        (person.home / "run").mkdir(mode=0o700)
        (person.home / "cache").symlink_to(cache)
        ssi = Ssi(person, find_images())
        number = ssi.json("start", str(count), *NO_WINDOWS)["id"]
        try:
            yield Cluster(ssi, number, count)
        finally:
            person.settle()
            ssi("stop", str(number))


if __name__ == "__main__":
    build_older()
