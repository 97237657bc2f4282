# SPDX-License-Identifier: GPL-2.0-or-later
"""Shared code of the benches: `ssi` as its user runs it, and clusters of their own.

A bench takes an unused cluster number and leaves nothing behind, also when it is interrupted.
"""

from __future__ import annotations

import contextlib
import os
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

from ssi.host.build import native
from ssi.host.build.artifacts import find_artifacts
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.drivers import DEFAULT
from ssi.host.nodes.driver import Driver
from ssi.host.paths import TOP
from support.clusters import Cluster, Images, Ssi, started
from support.person import Person

NO_WINDOWS = ("--console", "none")


class Ourselves(Person):
    """The user who runs the bench, with that user's directories."""

    def __init__(self) -> None:
        super().__init__(Path.home(), TOP, None)
        self.state = ClusterPlace(1).state.parents[1]

    @property
    def environment(self) -> dict[str, str]:
        """The bench's environment, with this checkout's `ssi`. Nodes flush as if kept."""
        return {"SSI_FLUSH": "1", **os.environ, "PATH": f"{TOP}/bin:{os.environ['PATH']}"}


def find_images(driver: Driver = DEFAULT) -> Images:
    """Return the images of `ssi build all`; end the bench if they are missing."""
    built = find_artifacts(driver)
    if not (built.kernel and built.ramdisk and built.root):
        raise SystemExit("the kernel, ramdisk or root image is missing: run `ssi build all` first")
    return Images(built.kernel, built.ramdisk, built.root)


@contextlib.contextmanager
def running(count: int, *words: str, driver: Driver = DEFAULT) -> Iterator[Cluster]:
    """Run a private cluster of `count` nodes, and remove it completely afterwards.

    `words` are further arguments for `ssi start`.
    """
    # The bench cleans up at SIGTERM as at Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    person = Ourselves()
    try:
        with started(Ssi(person, find_images(driver)), count, *NO_WINDOWS, *words) as cluster:
            yield cluster
    finally:
        person.settle()


def install(cluster: Cluster, source: Path, path: str) -> None:
    """Compile a C program, and put the program at `path` on the root."""
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory) / source.stem
        native.compile_program(source, program, ["-static"])
        script = f"cat >{path} && chmod 755 {path}"
        cluster.run(1, "sh", "-c", script, given=program.read_bytes())


def place_of(cluster: Cluster) -> ClusterPlace:
    """Return the place of the cluster's files."""
    return ClusterPlace(cluster.number)
