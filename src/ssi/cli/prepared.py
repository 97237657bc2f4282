# SPDX-License-Identifier: GPL-2.0-or-later
"""The prepared roots of projects: one node installs the packages, and runs the set-up script."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from ssi.cli.output import talk
from ssi.cli.stop import CLUSTER_S
from ssi.common.errors import BuildError, UsageError
from ssi.common.tools import BIN
from ssi.host.build.artifacts import build, find_artifacts
from ssi.host.build.digest import digest_text
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import explain_disk, locked
from ssi.host.build.root import describe_origin
from ssi.host.cluster.client.launch import StartRequest, describe_image
from ssi.host.cluster.client.stopping import stop_cluster
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.config import ROOT_MIB
from ssi.host.disk import copy_disk, is_root_image
from ssi.host.paths import cache_dir
from ssi.host.project import Project
from ssi.host.proxies import PROLOGUE, read_proxies
from ssi.testing import Cluster

KEPT, IN_USE_S = 5, 3600
"""The cache keeps so many roots, and all that were used within this time."""
MEMORY_MIB = 1024
SETUP = "cat >/run/setup; chmod +x /run/setup; /run/setup </dev/null 2>&1"
SHRINK = f"apt-get distclean || apt-get clean; sync; {BIN}/fstrim /; sync"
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
    if spec.guarded:
        options.append("--guarded")
    memory, volumes = max(MEMORY_MIB, spec.memory_mib), project.options["volume"]
    proxies = read_proxies()
    if proxies.note:
        talk(proxies.note)
    with Cluster(1, memory=memory, data=0, volumes=volumes, options=options) as cluster:
        if project.packages:
            talk(f"preparing the root: installing {', '.join(project.packages)}")
            cluster.install(*project.packages)
        if script := project.setup:
            talk("preparing the root: running the set-up script")
            script = script if script.startswith("#!") else f"#!/bin/sh -e\n{script}"
            cluster.node(1).run(
                "sh",
                "-ec",
                PROLOGUE + SETUP,
                input=os.fsencode(script),
                env=proxies.environment,
                timeout=None,
            )
        cluster.node(1).run("sh", "-c", SHRINK)
        stop_cluster(ClusterPlace(cluster.number), timeout_s=CLUSTER_S)
        copy_disk(cluster.directory / "root.img", target, private=True)


def _evict(directory: Path) -> None:
    roots = sorted((root.stat().st_atime, root) for root in directory.glob("*.img"))
    for used_s, root in roots[:-KEPT]:
        if time.time() - used_s > IN_USE_S:
            root.unlink(missing_ok=True)


def _find_cached(inputs: str, make: Callable[[Path], None]) -> Path:
    """Return the root of these `inputs` from the cache; make it first if it is missing."""
    name = digest_text(ascii(inputs))[:16]
    root = cache_dir() / f"prepared/{name}.img"
    with explain_disk(cache_dir()), locked(f"prepared/{name}", Report()):
        if not root.exists():
            root.parent.mkdir(exist_ok=True)
            make(root)
            _evict(root.parent)
        # The time of modification identifies an image.
        os.utime(root, ns=(time.time_ns(), root.stat().st_mtime_ns))
    return root


def find_root(origin: Path, size_mib: int) -> Path:
    """Return the image for the key `root` of a project."""
    if is_root_image(origin):
        if size_mib != ROOT_MIB:
            raise UsageError(f"{origin} is a root image, which has its size already")
        return origin

    def make(target: Path) -> None:
        from ssi.cli.build import building  # noqa: PLC0415 - later starts need not load rich

        with building() as report:
            build("root", BuildOptions(origin=origin, size_mib=size_mib), report, target)

    software = find_artifacts().software
    version = software and describe_image(software)
    return _find_cached(f"{describe_origin(origin)} {size_mib} {version}", make)


def prepare_root(project: Project, request: StartRequest) -> Path:
    """Return a copy of the request's root with the project's packages and set-up."""
    inputs = f"{project.digest} {describe_image(request.root)}"
    try:
        return _find_cached(inputs, lambda target: _build(project, request, target))
    except subprocess.SubprocessError as error:
        raise BuildError(f"{project.file}: the root cannot be prepared: {error}") from error
