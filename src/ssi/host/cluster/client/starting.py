# SPDX-License-Identifier: GPL-2.0-or-later
"""The entry point for starting a cluster: chooses settings and images, builds, and launches.

The steps are in `settings`, `planning`, `preconditions`, `prepared` and `launch`.
"""

from __future__ import annotations

import dataclasses
import io
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import SsiError, UsageError
from ssi.common.wire import Value
from ssi.host.build.artifacts import (
    build_named,
    find_artifacts,
)
from ssi.host.build.installer import has_protocol
from ssi.host.build.options import BuildOptions
from ssi.host.build.plan import ensure, explain_stale
from ssi.host.build.root import describe_origin
from ssi.host.build.virtiofsd import VIRTIOFSD
from ssi.host.checks import require
from ssi.host.cluster.client import windows
from ssi.host.cluster.client.launch import StartRequest, check_images, launch_cluster
from ssi.host.cluster.client.options import (
    StartOptions,
)
from ssi.host.cluster.client.planning import (
    StartPlan,
    find_given_root,
    find_persistent_root,
    plan_start,
)
from ssi.host.cluster.client.preconditions import describe_pending, examine_start
from ssi.host.cluster.client.prepared import find_base, find_root, prepare_root
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.client.reporter import Reporter
from ssi.host.cluster.client.settings import StartSettings, choose_token, complete, render_settings
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec
from ssi.host.config import Config, parse_setting, read_config
from ssi.host.project import NAME
from ssi.host.scripts import read_script_beside

SERVICES_S = 600


class StartedCluster(Value):
    """The result of a start: the cluster, and the nodes that have come up."""

    place: ClusterPlace
    nodes: list[int]
    is_whole: bool
    """Whether all nodes are up and, if the start has waited for them, all services."""


def _image(first: Path | None, second: Path | None, third: Path | None, what: str) -> Path:
    path = first or second or third
    if path is None:
        raise SsiError(
            f"the {what} image has not been built yet", hint=f"build it with `ssi build {what}`"
        )
    return path


def _prepare_host(plan: StartPlan, reporter: Reporter) -> None:
    """Check the host, and then build the images that an installed package's first start needs."""
    build = describe_pending(plan.unbuilt)
    for check in require(examine_start(plan, build)):
        reporter.tell(f"{check.found}; {check.remedy}")
    if plan.unbuilt:
        time = "about ten minutes" if "kernel" in build.made else "a few minutes"
        what = f"its {plan.unbuilt[0]}" if len(plan.unbuilt) == 1 else "the images"
        reporter.announce(f"The first start of this version builds {what}, which takes {time}.")
        with reporter.building() as report:
            build_named(plan.unbuilt, BuildOptions(), report)


def _choose_root(settings: StartSettings, config: Config, reporter: Reporter) -> Path:
    """Return the image for a new root disk, or else the persistent root disk."""
    given, kept = find_given_root(settings, config), find_persistent_root(settings)
    if (project := settings.project) and project.root and not (given or kept):
        return find_root(project.root, project.size_mib, reporter)
    return _image(given, find_artifacts().root, kept, "root")


def _request(
    plan: StartPlan, settings: StartSettings, config: Config, reporter: Reporter
) -> StartRequest:
    options = settings.options
    token = parse_setting("TOKEN", options.token, "token timeout") or config.token_ms
    _prepare_host(plan, reporter)
    root = _choose_root(settings, config, reporter)
    built = find_artifacts(plan.driver)
    ramdisk = _image(options.initrd, config.ramdisk, built.ramdisk, "ramdisk")
    kernel = _image(plan.kernel, None, built.kernel, "kernel")
    spec = ClusterSpec(
        id=settings.cluster,
        kernel=kernel,
        ramdisk=ramdisk,
        root_source="",
        memory_mib=plan.memory_mib,
        disks=plan.disks,
        swap_mib=plan.swap_mib,
        cpus=plan.cpus,
        token_ms=token or choose_token(plan.nodes, plan.driver.features.slowness),
        driver=plan.choice.name,
        accel=plan.choice.accelerator,
        used_accel=plan.driver.accelerator,
        nodes=plan.nodes,
        hosts=plan.host_names,
        data_mib=plan.data_mib,
        volumes=tuple(map(str, plan.volumes)),
        owner=options.owner,
        publish=tuple(options.publish),
        guarded=plan.guarded,
        addresses=tuple(dict.fromkeys(options.address or [CLUSTER_ADDRESS])),
    ).with_separate(separate=options.separate)
    # A given ramdisk may have been made from changed files in the root file system, so those stay
    # as long as ssid accepts them.
    updates = ramdisk == built.ramdisk or not has_protocol(find_persistent_root(settings) or root)
    software = built.software if updates and built.ramdisk else None
    nodes = tuple(range(1, plan.nodes + 1))
    return StartRequest(
        nodes, spec, root, options.fresh, software, plan.hosts, installer=built.ramdisk
    )


def _check_owner(owner: int, last: ClusterSpec | None) -> None:
    if last and last.owner != owner:
        raise UsageError(f"--owner would delete the existing cluster {last.id}", hint="add --new")
    if not Path(f"/proc/{owner}").exists():
        raise UsageError(f"--owner: there is no process {owner}")


def _start_silently(options: StartOptions) -> ClusterPlace:
    return start_cluster(options, Reporter(io.StringIO())).place


def _may_borrow(spec: ClusterSpec, *, is_for_test: bool) -> bool:
    """Return whether a cluster can do without a copy of its root image."""
    if not spec.owner:  # the cluster may outlive the image in the cache
        return False
    if not spec.kind.shares_root:
        return True
    return is_for_test and spec.disks == 1 and spec.choose_driver().can_use_base(spec.kernel)


def _prepare(request: StartRequest, settings: StartSettings, reporter: Reporter) -> StartRequest:
    """Make the files that volumes and a project need; a persistent root disk stays as it is."""
    project, last = settings.project, settings.last
    if request.spec.volumes and explain_stale(VIRTIOFSD):
        with reporter.building() as report:
            ensure(VIRTIOFSD, report)
    file, digest = (str(project.file), project.digest) if project else ("", "")
    # A persistent root disk can outlive its archive, and `--fresh` could not replace it then.
    is_gone = bool(project and project.root and not project.root.exists())
    if project and project.root and not is_gone:
        digest += f" {describe_origin(project.root)} {project.size_mib}"
    if last and not request.fresh:
        if project and digest != last.preparation and not is_gone:
            reporter.tell(
                f"the root image, packages or set-up script in {NAME} have changed since the "
                "cluster's root disk was made; use `--fresh` to replace that disk"
            )
        file, digest = last.project, last.preparation
    elif project and project.digest:
        prepared = prepare_root(project, request, reporter, _start_silently)
        request = dataclasses.replace(request, prepared=prepared)
    if request.borrows and (request.fresh or not last):
        request = dataclasses.replace(request, prepared=find_base(request))
    spec = dataclasses.replace(request.spec, project=file, preparation=digest)
    return dataclasses.replace(request, spec=spec)


def _wait_services(place: ClusterPlace, node: int, reporter: Reporter) -> bool:
    """Wait until the services have started. If any have failed, show them and return False."""
    manner = Manner(input=False, timeout_s=SERVICES_S, remarks=reporter.remarks)
    argv = ["sh", "-c", read_script_beside(__file__, "wait-services.sh")]
    return not run_command(place, node, argv, manner)


def start_cluster(
    options: StartOptions, reporter: Reporter, *, is_for_test: bool = False
) -> StartedCluster:
    """Start a cluster, or raise SsiError. The caller opens the consoles' windows."""
    config = read_config()
    for note in config.notes:
        reporter.tell(note)
    settings = complete(options)
    options, project, last = settings.options, settings.project, settings.last
    if options.owner:
        _check_owner(options.owner, last)
    if project and not options.again:
        reporter.tell(
            f"using {project.file}" + "".join(f"; mounting {one}" for one in options.volume)
        )
    plan = plan_start(settings, config, reporter, is_for_test=is_for_test)
    request = _request(plan, settings, config, reporter)
    windows.check(options.console)
    check_images(request)
    borrows = _may_borrow(request.spec, is_for_test=is_for_test)
    request = _prepare(dataclasses.replace(request, borrows=borrows), settings, reporter)
    explicit_root = find_given_root(settings, config) is not None
    place, nodes, notes = launch_cluster(
        request, explicit_root=explicit_root, remarks=reporter.remarks
    )
    if last and last.nodes and not options.again:
        before = render_settings(last)
        if before != render_settings(place.read_spec() or last):
            notes.append(
                "the last start used different settings, which `--again` would have repeated: "
                f"{before}"
            )
    for note in notes:
        reporter.tell(note)
    asked = request.spec.kind.list_systems(nodes)
    is_serving = not options.wait or all(_wait_services(place, node, reporter) for node in asked)
    return StartedCluster(place, nodes, is_whole=is_serving and len(nodes) == len(request.nodes))
