# SPDX-License-Identifier: GPL-2.0-or-later
"""The entry point for starting a cluster: chooses settings and images, builds, and launches.

The steps are in `settings`, `planning`, `preconditions`, `prepared` and `launch`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import io
from collections.abc import Iterator
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import BuildError, SsiError, UsageError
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
from ssi.host.cluster.client import replaying, windows
from ssi.host.cluster.client.dependencies import (
    Dependencies,
    list_changed,
    read_dependencies,
    render_files,
)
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
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec, Role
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
    root, *more = (_choose_root(one, config, reporter) for one in settings.list_images())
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
        roles=plan.roles,
        follows_logs=options.follows_logs,
        captures=options.captures,
    ).with_separate(separate=options.separate)
    # A given ramdisk may have been made from changed files in the root file system, so those stay
    # as long as ssid accepts them.
    updates = ramdisk == built.ramdisk or not has_protocol(find_persistent_root(settings) or root)
    software = built.software if updates and built.ramdisk else None
    nodes = tuple(range(1, plan.nodes + 1))
    return StartRequest(
        nodes,
        spec,
        root,
        options.fresh,
        software,
        plan.hosts,
        installer=built.ramdisk,
        role_roots=tuple(more),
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


def _describe_preparation(settings: StartSettings) -> str | None:
    """Return a text that changes with the settings of the root images; None if an origin is gone.

    A persistent root disk can outlive its archive, and `--fresh` could not replace it then.
    """
    texts = []
    for project in filter(None, (one.project for one in settings.list_images())):
        if project.root and not project.root.exists():
            return None
        origin = f" {describe_origin(project.root)} {project.size_mib}" if project.root else ""
        texts.append(project.digest + origin)
    return "\n".join(texts)


def _explain_changes(settings: StartSettings, last: ClusterSpec) -> str:
    """Return what has changed in a project since its persistent root disks were made."""
    if not settings.project:
        return ""
    if _describe_preparation(settings) not in {None, last.preparation}:
        return f"the root image, packages or set-up script in {NAME}"
    changed = list_changed(read_dependencies(ClusterPlace(last.id).dependencies) or {})
    return f"files that the set-up script reads ({render_files(changed)})" if changed else ""


def _prepare_images(
    request: StartRequest, settings: StartSettings, reporter: Reporter
) -> StartRequest:
    """Return the request with the images for its new root disks."""
    images = []
    dependencies: Dependencies = {}
    bases = request.root, *request.role_roots
    for index, (one, base) in enumerate(zip(settings.list_images(), bases, strict=True)):
        role = request.spec.roles[index] if request.spec.roles else None
        spec = request.spec.of_node(request.spec.names.list_nodes(role.name)[0] if role else 1)
        own = dataclasses.replace(request, spec=spec, root=base)
        if one.project and one.project.digest:
            with _naming_role(role, reporter) as told:
                prepared, read = prepare_root(one.project, own, told, _start_silently)
            own = dataclasses.replace(own, prepared=prepared)
            dependencies |= read
        images.append(find_base(own) if request.borrows else own.prepared or base)
    return dataclasses.replace(
        request, prepared=images[0], role_roots=tuple(images[1:]), dependencies=dependencies
    )


@contextlib.contextmanager
def _naming_role(role: Role | None, reporter: Reporter) -> Iterator[Reporter]:
    """Begin the messages and errors of the block with the name of a role."""
    prefix = f"role {role.name}: " if role else ""
    try:
        yield dataclasses.replace(reporter, prefix=prefix)
    except BuildError as error:
        raise BuildError(f"{prefix}{error}", hint=error.hint) from None


def _prepare(request: StartRequest, settings: StartSettings, reporter: Reporter) -> StartRequest:
    """Make the files that volumes and a project need; a persistent root disk stays as it is."""
    project, last, spec = settings.project, settings.last, request.spec
    if any(spec.of_node(node).volumes for node in request.nodes) and explain_stale(VIRTIOFSD):
        with reporter.building() as report:
            ensure(VIRTIOFSD, report)
    if last and not request.fresh:
        if what := _explain_changes(settings, last):
            reporter.tell(
                f"{what} have changed since the cluster's root disk was made; use `--fresh` to "
                "replace that disk"
            )
        file, digest = last.project, last.preparation
    else:
        file, digest = str(project.file) if project else "", _describe_preparation(settings) or ""
        request = _prepare_images(request, settings, reporter)
    spec = dataclasses.replace(spec, project=file, preparation=digest)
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
    if options.replay:
        replaying.check_plan(plan, options.publish)
    request = _request(plan, settings, config, reporter)
    windows.check(options.console)
    check_images(request)
    borrows = _may_borrow(request.spec, is_for_test=is_for_test)
    request = _prepare(dataclasses.replace(request, borrows=borrows), settings, reporter)
    if options.replay:
        request = replaying.add_replay(request, options.replay)
    explicit_root = find_given_root(settings.list_images()[0], config) is not None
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
