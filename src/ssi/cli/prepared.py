# SPDX-License-Identifier: GPL-2.0-or-later
"""The prepared roots of projects: one node installs the packages, and runs the set-up script."""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

from ssi.cli.output import talk
from ssi.common.errors import BuildError
from ssi.host.build.digest import digest_text
from ssi.host.build.options import Report
from ssi.host.build.plan import explain_disk, locked
from ssi.host.cluster.launch import StartRequest, describe_image
from ssi.host.disk import copy_disk
from ssi.host.paths import cache_dir
from ssi.host.project import Project
from ssi.testing import Cluster

KEPT, IN_USE_S = 5, 3600
"""The cache keeps so many roots, and all that were used within this time."""
MEMORY_MIB = 1024
SETUP = "cat >/run/setup; chmod +x /run/setup; /run/setup </dev/null 2>&1"
SHRINK = "apt-get distclean; sync; fstrim /; sync"
"""Each start copies the root, and apt's files would be a third of it."""


def _build(project: Project, request: StartRequest, target: Path) -> None:
    spec = request.spec
    options = [
        "--no-file",
        "-k",
        str(spec.kernel),
        "-i",
        str(spec.ramdisk),
        "-r",
        str(request.root),
    ]
    options += ["--guarded"] * spec.guarded
    memory, volumes = max(MEMORY_MIB, spec.memory_mib), project.options["volume"]
    with Cluster(1, memory=memory, data=0, volumes=volumes, options=options) as cluster:
        if project.packages:
            talk(f"preparing the root: installing {', '.join(project.packages)}")
            cluster.install(*project.packages)
        if script := project.setup:
            talk("preparing the root: running the set-up script")
            script = script if script.startswith("#!") else f"#!/bin/sh -e\n{script}"
            cluster.node(1).run("sh", "-ec", SETUP, input=os.fsencode(script), timeout=None)
        cluster.node(1).run("sh", "-c", SHRINK)
        cluster.command("stop", str(cluster.number))
        copy_disk(cluster.directory / "root.img", target, private=True)


def _evict(directory: Path) -> None:
    roots = sorted((root.stat().st_mtime, root) for root in directory.glob("*.img"))
    for used_s, root in roots[:-KEPT]:
        if time.time() - used_s > IN_USE_S:
            root.unlink(missing_ok=True)


def prepare_root(project: Project, request: StartRequest) -> Path:
    """Return the project's root from the cache; make it first if it is missing."""
    name = digest_text(f"{project.digest} {describe_image(request.root)}")[:16]
    root = cache_dir() / f"prepared/{name}.img"
    with explain_disk(cache_dir()), locked(f"prepared/{name}", Report()):
        if not root.exists():
            root.parent.mkdir(exist_ok=True)
            try:
                _build(project, request, root)
            except subprocess.SubprocessError as error:
                raise BuildError(f"{project.file}: the root cannot be prepared: {error}") from error
            _evict(root.parent)
        root.touch()
    return root
