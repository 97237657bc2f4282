# SPDX-License-Identifier: GPL-2.0-or-later
"""The first part of a start: checks the user's options, and decides on sizes and builds."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Mapping
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import UsageError
from ssi.common.nodes import MAX_NODE
from ssi.common.sizes import parse_number
from ssi.common.wire import Value
from ssi.host.build.artifacts import (
    OWN,
    find_artifacts,
    is_current,
    is_imported,
    needs_own_kernel,
)
from ssi.host.build.installer import has_software
from ssi.host.cluster.client.options import (
    LEAST_MB,
    MEMORY_MB,
    MIRROR_MB,
    SWAP_MB,
    StartOptions,
)
from ssi.host.cluster.client.prepared import must_install
from ssi.host.cluster.client.reporter import Reporter
from ssi.host.cluster.client.settings import StartSettings
from ssi.host.cluster.spec import ClusterPlace, Role
from ssi.host.config import ROOT_MIB, Config, parse_data, parse_setting
from ssi.host.drivers import DEFAULT, make_driver
from ssi.host.net.published import CLUSTER, parse_published, select_published
from ssi.host.nodes.choice import DriverChoice, parse_choice
from ssi.host.nodes.driver import Driver
from ssi.host.paths import IS_PACKAGE
from ssi.host.remote.placement import parse_hosts, place_nodes
from ssi.host.volume import Volume, check_volumes, parse_volume

EMULATED_PER_CPU = 3
"""The emulated nodes that one CPU of the host can run. Even an idle one uses a tenth of a CPU."""


class StartPlan(Value):
    """The size of a cluster, and the work that precedes its start. Nothing is built yet."""

    choice: DriverChoice
    kernel: Path | None
    """The kernel that the user has chosen."""
    nodes: int
    host_names: tuple[str, ...]
    hosts: Mapping[int, str]
    """The host of each node that runs on a remote host."""
    disks: int
    memory_mib: int
    swap_mib: int
    data_mib: int
    cpus: int
    guarded: bool
    volumes: tuple[Volume, ...]
    unbuilt: tuple[str, ...]
    """The artifacts to build first."""
    image: Path | None
    """The persistent root disk, or the image for a new one; None if that image must be built."""
    root_mib: int
    """The size of an image that has to be made."""
    copies_root: bool
    installs: bool
    """Whether apt must install a project's packages in a node first."""
    roles: tuple[Role, ...] = ()

    def find_most(self, setting: str) -> int:
        """Return the highest memory_mib, cpus or data_mib of any node."""
        values = (getattr(role, setting) or getattr(self, setting) for role in self.roles)
        return int(max(values, default=getattr(self, setting)))

    @property
    def most_volumes(self) -> int:
        """The highest number of volumes of any node."""
        return max(map(len, (self.volumes, *(role.volumes or () for role in self.roles))))

    @property
    def driver(self) -> Driver:
        """The driver that runs the nodes."""
        return make_driver(self.choice)


def _choose_memory(options: StartOptions, config: Config) -> int:
    default = MIRROR_MB if options.disks == 2 else MEMORY_MB
    return parse_setting("MEMORY", options.memory, "memory") or config.memory_mib or default


def _raise_memory(mib: int, reporter: Reporter) -> int:
    if mib < LEAST_MB:
        reporter.tell(f"{mib} MB of memory is too little for a node; each node gets {LEAST_MB} MB")
    return max(mib, LEAST_MB)


def _check_cpus(plan: StartPlan, reporter: Reporter) -> None:
    cpus = plan.find_most("cpus")
    if cpus > 1 and plan.guarded and not plan.driver.features.guards_several_cpus:
        raise UsageError(
            f"a node in ptrace mode cannot have {cpus} CPUs: this mode of UML supports only one",
            hint="use `--cpus 1`, or leave out --guarded and GUARDED",
        )
    if cpus > (there := len(os.sched_getaffinity(0))):
        reporter.tell(
            f"each node gets {cpus} CPUs, but this host has only {there}; the nodes will be slow"
        )
    local, most = plan.nodes - len(plan.hosts), EMULATED_PER_CPU * there
    if plan.driver.features.slowness > 1 and local > most:
        reporter.tell(
            f"this host has enough CPUs for about {most} emulated nodes; with {local}, commands "
            "may time out even in an idle cluster"
        )


def _count_nodes(settings: StartSettings, least: int) -> int:
    given = settings.options.nodes
    if not settings.roles:
        return parse_number("3" if given is None else given, "number of nodes", least, MAX_NODE)
    if given is not None:
        raise UsageError(
            "a cluster with roles cannot be given a number of nodes",
            hint="change the count of a role instead",
        )
    return sum(role.count for role in settings.roles)


def _plan_role(role: Role, options: StartOptions, reporter: Reporter) -> Role:
    if options.kind.shares_root:
        raise UsageError("roles need standalone nodes", hint="leave out --no-separate")
    if role.data_mib == 0:
        raise UsageError(f"role {role.name}: data cannot be 0, because a node needs its own disk")
    check_volumes([*map(parse_volume, role.volumes or ())])
    mib = role.memory_mib and _raise_memory(role.memory_mib, reporter)
    return dataclasses.replace(role, memory_mib=mib)


def _uses_cluster_address(options: StartOptions) -> bool:
    has_own = set(options.address or ()) - {CLUSTER_ADDRESS}
    return bool(has_own or select_published(options.publish, CLUSTER))


def _list_unbuilt(*, needs_root: bool) -> tuple[str, ...]:
    built = find_artifacts()
    with_debian = needs_root and not (built.root and is_imported(built.root))
    has_root = built.root and built.software and has_software(built.root, built.software)
    if is_current() and (has_root or not with_debian):
        return ()
    return (*OWN, "root") if with_debian else OWN


def find_given_root(settings: StartSettings, config: Config) -> Path | None:
    """Return the root image that the user chose; a project's image overrides ssiuml.conf's."""
    has_own = settings.project and settings.project.root
    return settings.options.root or (None if has_own else config.root)


def find_persistent_root(settings: StartSettings) -> Path | None:
    """Return the cluster's persistent root disk, if this start is to keep it."""
    place = ClusterPlace(settings.cluster)
    is_kept = place.root.exists() and place.spec.exists() and not settings.options.fresh
    return place.root if is_kept else None


def plan_start(
    settings: StartSettings, config: Config, reporter: Reporter, *, is_for_test: bool = False
) -> StartPlan:
    """Return the plan of a start; raises SsiError for wrong options."""
    options = settings.options
    for text in options.publish:
        parse_published(text)
    choice = parse_choice(options.driver, options.accel)
    driver = make_driver(choice)
    # KERNEL in ssiuml.conf names a UML kernel.
    kernel = options.kernel or (config.kernel if driver is DEFAULT else None)
    disks = options.disks or 1
    count = _count_nodes(settings, disks)
    names = [] if options.hosts is None else parse_hosts(options.hosts)
    hosts = place_nodes(count, names, disks)
    kind = options.kind
    data = parse_data(kind.choose_data(options.data))
    has_address = _uses_cluster_address(options)
    kind.check_start(data_mib=data, disks=disks, has_hosts=bool(names), has_address=has_address)
    volumes = [parse_volume(text) for text in options.volume]
    check_volumes(volumes)
    images = [(one.project, find_given_root(one, config)) for one in settings.list_images()]
    project, kept = images[0][0], find_persistent_root(settings)
    origin, cached = project.root if project else None, find_artifacts().root
    has_all = all(root for _, root in images) and kernel and (options.initrd or config.ramdisk)
    unbuilt: tuple[str, ...] = ()
    if IS_PACKAGE and not has_all:  # in a checkout, the user says when to build
        has_roots = all(root or (one and one.root) for one, root in images)
        unbuilt = _list_unbuilt(needs_root=not (has_roots or (kept and not cached)))
    if not kernel and needs_own_kernel(driver):
        unbuilt = (*unbuilt, driver.build.name)
    default = None if "root" in unbuilt else cached
    bases = [(one, root or (None if one and one.root else default)) for one, root in images]
    may_borrow = options.owner and (not kind.shares_root or (is_for_test and disks == 1))
    plan = StartPlan(
        choice=choice,
        kernel=kernel,
        nodes=count,
        host_names=tuple(names),
        hosts=hosts,
        disks=disks,
        memory_mib=_raise_memory(_choose_memory(options, config), reporter),
        cpus=parse_setting("CPUS", options.cpus, "number of CPUs") or config.cpus or 1,
        swap_mib=parse_setting("SWAP", options.swap, "swap") or config.swap_mib or SWAP_MB,
        data_mib=data,
        guarded=options.guarded or config.guarded,
        volumes=tuple(volumes),
        unbuilt=unbuilt,
        image=kept or bases[0][1],
        root_mib=project.size_mib if project and origin else ROOT_MIB,
        copies_root=not (kept or may_borrow),
        installs=not kept and any(one and must_install(one, base) for one, base in bases),
        roles=tuple(_plan_role(role, options, reporter) for role in settings.roles),
    )
    _check_cpus(plan, reporter)
    return plan
