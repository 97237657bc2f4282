# SPDX-License-Identifier: GPL-2.0-or-later
"""The root with the packages of prepared.toml, which the cache keeps. Run this to make it."""

from __future__ import annotations

import os
import tempfile
from unittest import mock

from ssi.cli.prepared import prepare_root
from ssi.host.build.artifacts import find_artifacts
from ssi.host.cluster.launch import StartRequest
from ssi.host.cluster.spec import ClusterSpec
from ssi.host.disk import copy_disk
from ssi.host.paths import TOP
from ssi.host.project import read_project

PROJECT = TOP / "tests/support/prepared.toml"


def find_prepared():
    built = find_artifacts()
    spec = ClusterSpec(0, built.kernel, built.ramdisk, "", memory_mib=0, swap_mib=0, token_ms=0)
    # Apart from the clusters of the user who runs the tests.
    with tempfile.TemporaryDirectory() as state, mock.patch.dict(os.environ, XDG_STATE_HOME=state):
        return prepare_root(read_project(PROJECT), StartRequest((1,), spec, built.root))


def copy_prepared(directory):
    """Return a copy that everybody can read."""
    if not (root := directory / "prepared.img").exists():
        copy_disk(find_prepared(), root)
        root.chmod(0o644)
    return root


if __name__ == "__main__":
    find_prepared()
