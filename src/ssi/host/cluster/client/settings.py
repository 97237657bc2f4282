# SPDX-License-Identifier: GPL-2.0-or-later
"""Chooses the cluster to start, and fills in missing options from ssi.toml or the last start."""

from __future__ import annotations

import dataclasses
import shlex
from pathlib import Path
from typing import Any

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import SsiError, UsageError
from ssi.common.totem import TOKEN_EACH_MS, TOKEN_MS
from ssi.common.wire import Value
from ssi.host.cluster.client.options import SWAP_MB, StartOptions
from ssi.host.cluster.spec import FIRST_ID, NEW, ClusterPlace, ClusterSpec, list_kept, list_running
from ssi.host.nodes.choice import AUTO, UML
from ssi.host.paths import cache_dir
from ssi.host.project import NAME, Project, read_project


def choose_token(nodes: int, slowness: int) -> int:
    """Return the default token timeout of a cluster, in milliseconds."""
    return max(TOKEN_MS, nodes * TOKEN_EACH_MS) * slowness


def _list_options(spec: ClusterSpec) -> dict[str, Any]:
    """Return the options that give `spec`, by their names in StartOptions."""
    built = cache_dir().resolve()
    usual_token_ms = choose_token(spec.nodes, spec.choose_driver().features.slowness)
    images = {"kernel": spec.kernel, "initrd": spec.ramdisk}
    return {
        "nodes": str(spec.nodes) if spec.nodes else None,
        "memory": f"{spec.memory_mib}M",
        "swap": f"{spec.swap_mib}M",
        "cpus": str(spec.cpus),
        "token": None if spec.token_ms == usual_token_ms else str(spec.token_ms),
        "disks": spec.disks,
        "guarded": spec.guarded,
        "separate": spec.separate,
        "driver": None if spec.driver == UML else spec.driver,
        "accel": None if spec.accel == AUTO else spec.accel,
        "hosts": ",".join(spec.hosts) or None,
        "data": f"{spec.data_mib}M" if spec.data_mib else None,
        "address": [*spec.addresses],
        "publish": [*spec.publish],
        "volume": [*spec.volumes],
        **{name: path for name, path in images.items() if not path.is_relative_to(built)},
    }


def render_settings(spec: ClusterSpec) -> str:
    """Return the arguments of `ssi start` that give `spec`, without the defaults."""
    usual = {"swap": f"{SWAP_MB}M", "cpus": "1", "disks": 1, "address": [CLUSTER_ADDRESS]}
    words = []
    for name, value in _list_options(spec).items():
        if value and value != usual.get(name):
            for one in value if isinstance(value, list) else [value]:
                if name != "nodes":
                    words.append(f"--{name}")
                if one is not True:
                    words.append(str(one))
    return shlex.join(words)


def _choose_cluster(options: StartOptions, project: Project | None) -> int:
    """Return the number of the cluster to start; a project has a cluster of its own."""
    if options.new:
        return NEW
    if options.cluster:
        return options.cluster
    specs = {place: place.read_spec() for place in list_kept()}
    file = str(project.file) if project else ""
    fitting = [
        at.id for at, spec in specs.items() if spec and (spec.project, spec.owner) == (file, 0)
    ]
    if options.again and not project:
        stopped = sorted(place.id for place in specs.keys() - set(list_running()))
        if len(stopped) > 1:
            ids = ", ".join(map(str, stopped))
            raise UsageError(f"several clusters are stopped: {ids}", hint="choose one with -c")
        return min(stopped, default=FIRST_ID)
    if project:
        return min(fitting, default=NEW)
    first = specs.get(ClusterPlace(FIRST_ID))
    if first and FIRST_ID not in fitting and options.fresh:
        raise UsageError(
            f"cluster {FIRST_ID} belongs to {first.project or 'a test'}",
            hint=f"use `--new` to start another cluster, or `-c {FIRST_ID}` to discard this "
            "cluster's root disk",
        )
    return FIRST_ID


class StartSettings(Value):
    """The options of a start with the missing ones filled in, and the sources of these defaults."""

    options: StartOptions
    cluster: int
    project: Project | None
    last: ClusterSpec | None
    """The options of the cluster's last start."""


def complete(options: StartOptions) -> StartSettings:
    """Choose the cluster, and fill in the missing options."""
    file = options.file or (Path(NAME) if Path(NAME).exists() and not options.no_file else None)
    project = read_project(file) if file else None
    cluster = _choose_cluster(options, project)
    last = ClusterPlace(cluster).read_spec()
    defaults = project.options if project else {}
    if options.again:
        if not last:
            raise SsiError(
                "there is no earlier start to repeat", hint="`ssi ls` lists the clusters"
            )
        defaults = _list_options(last)
    missing = {name: value for name, value in defaults.items() if not getattr(options, name)}
    if options.separate is False:
        missing.pop("separate", None)
    if options.driver and options.driver != (defaults.get("driver") or UML):
        for name in "accel", "kernel":  # they belong to the other driver
            missing.pop(name, None)
    return StartSettings(dataclasses.replace(options, **missing), cluster, project, last)
