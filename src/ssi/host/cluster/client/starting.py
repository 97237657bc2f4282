# SPDX-License-Identifier: GPL-2.0-or-later
"""Starting a cluster from a user's options: choose settings and images, build, and launch."""

from __future__ import annotations

import dataclasses
import io
import os
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import MAX_NODE
from ssi.common.sizes import parse_number
from ssi.common.wire import Value
from ssi.host.build.artifacts import (
    OWN,
    build_named,
    find_artifacts,
    is_current,
    is_imported,
    list_status,
)
from ssi.host.build.installer import has_software
from ssi.host.build.options import BuildOptions
from ssi.host.build.plan import ensure, explain_stale
from ssi.host.build.root import describe_origin
from ssi.host.build.virtiofsd import VIRTIOFSD
from ssi.host.cluster.client import windows
from ssi.host.cluster.client.audience import Audience
from ssi.host.cluster.client.launch import StartRequest, check_images, launch_cluster
from ssi.host.cluster.client.options import (
    LEAST_MB,
    MEMORY_MB,
    MIRROR_MB,
    SEPARATE_DATA,
    SWAP_MB,
    StartOptions,
)
from ssi.host.cluster.client.prepared import find_base, find_root, prepare_root
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.client.settings import StartSettings, choose_token, complete, render_settings
from ssi.host.cluster.disks.changes import can_keep_changes
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.config import Config, parse_data, parse_setting, read_config
from ssi.host.far.placement import parse_hosts, place_nodes
from ssi.host.net.published import CLUSTER, parse_published, select_published
from ssi.host.paths import IS_PACKAGE, SHIPPED
from ssi.host.project import NAME
from ssi.host.scripts import read_script_beside
from ssi.host.volume import check_volumes, parse_volume

SERVICES_S = 600


class StartedCluster(Value):
    """A cluster that runs, and the nodes that have come up."""

    place: ClusterPlace
    nodes: list[int]
    is_whole: bool
    """Whether all nodes are up and, if the start has waited for them, all services."""


def _choose_memory(options: StartOptions, config: Config, audience: Audience) -> int:
    default = MIRROR_MB if options.disks == 2 else MEMORY_MB
    mib = parse_setting("MEMORY", options.memory, "memory") or config.memory_mib or default
    if mib < LEAST_MB:
        audience.tell(f"{mib} MB of memory are too little for a node: each node gets {LEAST_MB} MB")
    return max(mib, LEAST_MB)


def _choose_cpus(options: StartOptions, config: Config, audience: Audience) -> int:
    cpus = parse_setting("CPUS", options.cpus, "number of CPUs") or config.cpus or 1
    if cpus > 1 and (options.guarded or config.guarded):
        raise UsageError(
            f"a guarded node cannot have {cpus} CPUs: UML's ptrace mode has one",
            hint="say `--cpus 1`, or leave out --guarded and GUARDED",
        )
    if cpus > (there := len(os.sched_getaffinity(0))):
        audience.tell(
            f"each node gets {cpus} CPUs, but this host has {there}: the nodes will be slow"
        )
    return cpus


def _image(first: Path | None, second: Path | None, third: Path | None, what: str) -> Path:
    path = first or second or third
    if path is None:
        raise SsiError(f"there is no {what} yet", hint=f"make it with `ssi build {what}`")
    return path


def _build_images(audience: Audience, *, needs_root: bool) -> None:
    """Build at a package's first start; in a checkout, the user says when to build."""
    built = find_artifacts()
    with_debian = needs_root and not (built.root and is_imported(built.root))
    has_root = built.root and built.software and has_software(built.root, built.software)
    if is_current() and (has_root or not with_debian):
        return
    stale = {status.name for status in list_status(BuildOptions()) if status.stale}
    is_supplied = SHIPPED.exists() or os.environ.get("SSI_IMAGES")
    time = "ten minutes" if "kernel" in stale and not is_supplied else "a minute"
    audience.announce(
        f"The first start of this version makes the images, which takes about {time}."
    )
    with audience.building() as report:
        build_named([*OWN, "root"] if with_debian else list(OWN), BuildOptions(), report)


def _choose_root(settings: StartSettings, config: Config, audience: Audience) -> Path:
    """Return the image for a new root, which a package builds if need be, or the kept root."""
    options, project = settings.options, settings.project
    place, origin = ClusterPlace(settings.cluster), project.root if project else None
    given: Path | None = options.root or (None if origin else config.root)
    is_kept = place.root.exists() and place.spec.exists() and not options.fresh
    has_all = given and (options.kernel or config.kernel) and (options.initrd or config.ramdisk)
    if IS_PACKAGE and not has_all:
        _build_images(
            audience, needs_root=not (given or origin or (is_kept and not find_artifacts().root))
        )
    if project and origin and not (given or is_kept):
        return find_root(origin, project.size_mib, audience)
    return _image(given, find_artifacts().root, place.root if is_kept else None, "root")


def _choose_data(options: StartOptions) -> int:
    """Return the size of the data disks; raises UsageError for what separate machines lack."""
    if not options.separate:
        return parse_data(options.data)
    mib = parse_data(options.data or SEPARATE_DATA)
    has_address = set(options.address or ()) - {CLUSTER_ADDRESS}
    for is_wrong, why in (
        (not mib, "need their own disks, so --data cannot be 0"),
        (options.disks == 2, "have no shared root that --disks could mirror"),
        (options.hosts, "run on one host"),
        (has_address or select_published(options.publish, CLUSTER), "have no cluster address"),
    ):
        if is_wrong:
            raise UsageError(f"separate machines {why}")
    return mib


def _request(settings: StartSettings, config: Config, audience: Audience) -> StartRequest:
    options = settings.options
    for text in options.publish:
        parse_published(text)
    disks = options.disks or 1
    nodes = "3" if options.nodes is None else options.nodes
    count = parse_number(nodes, "number of nodes", disks, MAX_NODE)
    names = [] if options.hosts is None else parse_hosts(options.hosts)
    hosts = place_nodes(count, names, disks)
    data, volumes = _choose_data(options), [parse_volume(text) for text in options.volume]
    check_volumes(volumes)
    memory = _choose_memory(options, config, audience)
    cpus = _choose_cpus(options, config, audience)
    swap = parse_setting("SWAP", options.swap, "swap") or config.swap_mib or SWAP_MB
    token = parse_setting("TOKEN", options.token, "token time") or config.token_ms
    root = _choose_root(settings, config, audience)
    built = find_artifacts()
    ramdisk = _image(options.initrd, config.ramdisk, built.ramdisk, "ramdisk")
    kernel = _image(options.kernel, config.kernel, built.kernel, "kernel")
    spec = ClusterSpec(
        id=settings.cluster,
        kernel=kernel,
        ramdisk=ramdisk,
        root_source="",
        memory_mib=memory,
        disks=disks,
        swap_mib=swap,
        cpus=cpus,
        token_ms=token or choose_token(count),
        nodes=count,
        hosts=tuple(names),
        data_mib=data,
        volumes=tuple(map(str, volumes)),
        owner=options.owner,
        separate=options.separate,
        publish=tuple(options.publish),
        guarded=options.guarded or config.guarded,
        addresses=tuple(dict.fromkeys(options.address or [CLUSTER_ADDRESS])),
    )
    software = built.software if ramdisk == built.ramdisk else None
    return StartRequest(tuple(range(1, count + 1)), spec, root, options.fresh, software, hosts)


def _check_owner(owner: int, last: ClusterSpec | None) -> None:
    if last and last.owner != owner:
        raise UsageError(f"--owner would delete the kept cluster {last.id}", hint="add --new")
    if not Path(f"/proc/{owner}").exists():
        raise UsageError(f"--owner: there is no process {owner}")


def _start_silently(options: StartOptions) -> ClusterPlace:
    return start_cluster(options, Audience(io.StringIO())).place


def _may_borrow(spec: ClusterSpec, *, is_for_test: bool) -> bool:
    """Return whether a cluster can do without a copy of its root."""
    if not spec.owner:  # the cluster may outlast the image in the cache
        return False
    if spec.separate:
        return True
    return is_for_test and spec.disks == 1 and can_keep_changes(spec.kernel)


def _prepare(request: StartRequest, settings: StartSettings, audience: Audience) -> StartRequest:
    """Make the files that volumes and a project need; a kept root stays as it is."""
    project, last = settings.project, settings.last
    if request.spec.volumes and explain_stale(VIRTIOFSD):
        with audience.building() as report:
            ensure(VIRTIOFSD, report)
    file, digest = (str(project.file), project.digest) if project else ("", "")
    # A kept root outlives its archive, and `--fresh` could not replace that root.
    is_gone = bool(project and project.root and not project.root.exists())
    if project and project.root and not is_gone:
        digest += f" {describe_origin(project.root)} {project.size_mib}"
    if last and not request.fresh:
        if project and digest != last.preparation and not is_gone:
            audience.tell(
                f"{NAME} has another root, other packages or another set-up than the kept root; "
                "`--fresh` would replace that root"
            )
        file, digest = last.project, last.preparation
    elif project and project.digest:
        prepared = prepare_root(project, request, audience, _start_silently)
        request = dataclasses.replace(request, prepared=prepared)
    if request.borrows and (request.fresh or not last):
        request = dataclasses.replace(request, prepared=find_base(request))
    spec = dataclasses.replace(request.spec, project=file, preparation=digest)
    return dataclasses.replace(request, spec=spec)


def _wait_services(place: ClusterPlace, node: int, audience: Audience) -> bool:
    """Wait until the services have started; show those that have failed, and return False."""
    manner = Manner(input=False, timeout_s=SERVICES_S, remarks=audience.remarks)
    argv = ["sh", "-c", read_script_beside(__file__, "wait-services.sh")]
    return not run_command(place, node, argv, manner)


def start_cluster(
    options: StartOptions, audience: Audience, *, is_for_test: bool = False
) -> StartedCluster:
    """Start a cluster, or raise SsiError. The caller opens the consoles' windows."""
    config = read_config()
    for note in config.notes:
        audience.tell(note)
    settings = complete(options)
    options, project, last = settings.options, settings.project, settings.last
    if options.owner:
        _check_owner(options.owner, last)
    if project and not options.again:
        audience.tell(
            f"using {project.file}" + "".join(f"; the nodes get {one}" for one in options.volume)
        )
    request = _request(settings, config, audience)
    windows.check(options.console)
    check_images(request)
    borrows = _may_borrow(request.spec, is_for_test=is_for_test)
    request = _prepare(dataclasses.replace(request, borrows=borrows), settings, audience)
    explicit_root = bool(options.root or (config.root and not (project and project.root)))
    place, nodes, notes = launch_cluster(
        request, explicit_root=explicit_root, remarks=audience.remarks
    )
    if last and last.nodes and not options.again:
        before = render_settings(last)
        if before != render_settings(place.read_spec() or last):
            notes.append(
                f"the last start had other settings, which `--again` would have repeated: {before}"
            )
    for note in notes:
        audience.tell(note)
    asked = nodes if options.separate else nodes[:1]
    is_serving = not options.wait or all(_wait_services(place, node, audience) for node in asked)
    return StartedCluster(place, nodes, is_whole=is_serving and len(nodes) == len(request.nodes))
