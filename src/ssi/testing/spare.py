# SPDX-License-Identifier: GPL-2.0-or-later
"""Boots the next test's standalone nodes while the current test runs."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from ssi.common.errors import SsiError
from ssi.host.cluster.spec import ClusterSpec
from ssi.host.paths import name_directories, using_directories
from ssi.testing.cluster import Cluster


def _describe(options: Mapping[str, Any]) -> object:
    """Return all inputs of a new cluster that a test or a fixture may change."""
    # Import late, because every run of pytest loads this file.
    from ssi.host.project import NAME, Overrides, read_project  # noqa: PLC0415
    from ssi.host.projectkeys import OF_IMAGE  # noqa: PLC0415

    file = Path(options.get("file") or NAME)
    of_image = {key: options[key] for key in (*OF_IMAGE, "roles") if key in options}
    project = read_project(file if file.exists() else None, Overrides(file, of_image))
    return dict(options), name_directories(), Path.cwd(), project


def may_boot_twice(cluster: Cluster) -> bool:
    """Return whether a second cluster like this one is cheap, and cannot affect the first."""
    if cluster.digest:  # a replay belongs to the thread that starts it
        return False
    if cluster._kind.shares_root:  # noqa: SLF001 - not public
        return False
    spec = ClusterSpec.from_json((cluster.directory / "cluster.json").read_text())
    return not (spec.publish or spec.volumes or any(role.volumes for role in spec.roles))


class Spare:
    """A new cluster that no test has used yet. It starts in a thread."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._described = _describe(options)
        self.cluster = Cluster(**options)
        pool = ThreadPoolExecutor(1)
        self._starting = pool.submit(self._start, name_directories())
        pool.shutdown(wait=False)

    def _start(self, directories: Mapping[str, str]) -> None:
        with using_directories(directories):
            self.cluster.__enter__()

    def take(self, options: Mapping[str, Any] | None) -> Cluster | None:
        """Return the running cluster if it is what `options` would give now; else discard it."""
        if self._starting.exception():
            return None  # the test's own start reports the error
        with contextlib.suppress(SsiError):
            is_whole = len(self.cluster.status()) == len(self.cluster.nodes)
            if is_whole and options is not None and _describe(options) == self._described:
                return self.cluster
        self.cluster.__exit__(None, None, None)
        return None
