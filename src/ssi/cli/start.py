# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi start`: boot a cluster and return when its nodes are members and have mounted the root."""

from __future__ import annotations

import argparse
import dataclasses
import os
from pathlib import Path

from ssi.cli import windows
from ssi.cli.output import add_json, print_json, print_line, talk
from ssi.cli.settings import SWAP_MB, choose_token, complete, render_settings
from ssi.common.addresses import CLUSTER_ADDRESS, parse_cluster_address
from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import MAX_NODE
from ssi.common.sizes import parse_number
from ssi.common.totem import TOKEN_EACH_MS, TOKEN_MS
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
from ssi.host.cluster.client.launch import StartRequest, check_images, start_cluster
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.spec import FIRST_ID, ClusterPlace, ClusterSpec, parse_cluster
from ssi.host.config import Config, parse_data, parse_setting, read_config
from ssi.host.far.placement import parse_hosts, place_nodes
from ssi.host.net.published import parse_published
from ssi.host.paths import IS_PACKAGE, SHIPPED
from ssi.host.project import NAME, Project
from ssi.host.volume import check_volumes, parse_volume

MEMORY_MB = 160
LEAST_MB = 128
"""With less, the ramdisk and the daemons leave no memory for a command."""
MIRROR_MB = 400
"""The leader of a mirror needs free memory for each write, also while memory is short."""
SERVICES_S = 600
WAIT = "systemctl -q is-system-running --wait || { systemctl --failed --no-legend >&2; exit 1; }"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("nodes", metavar="N", nargs="?", help="nodes 1 to N (3)")
    parser.add_argument("-r", "--root", type=Path, help="root image to copy")
    parser.add_argument("-s", "--swap", metavar="SIZE", help=f"swap of each node ({SWAP_MB}M)")
    parser.add_argument("-k", "--kernel", type=Path, help="UML kernel")
    parser.add_argument("-i", "--initrd", type=Path, metavar="RAMDISK", help="ramdisk")
    parser.add_argument(
        "-m",
        "--memory",
        metavar="SIZE",
        help=f"memory of each node, like 400M or 1G ({MEMORY_MB}M)",
    )
    parser.add_argument("--cpus", metavar="N", help="CPUs of each node (1)")
    parser.add_argument(
        "-c", "--cluster", type=parse_cluster, help=f"the cluster's number (default {FIRST_ID})"
    )
    parser.add_argument("--new", action="store_true", help="take a cluster number not used so far")
    parser.add_argument("--fresh", action="store_true", help="discard the cluster's kept root")
    parser.add_argument(
        "-p",
        "--publish",
        metavar="[ADDR:]PORT[:INNERPORT][@NODE|@cluster]",
        action="append",
        default=[],
        help="lead a port of this host to a port of a node (1) or of the cluster's "
        "address; see `ssi publish`",
    )
    parser.add_argument(
        "--address",
        type=parse_cluster_address,
        action="append",
        help=f"a cluster address ({CLUSTER_ADDRESS}); there may be several",
    )
    parser.add_argument(
        "--disks",
        type=int,
        choices=(1, 2),
        help="2: nodes 1 and 2 mirror the root on their own disks, and each node "
        f"has {MIRROR_MB} MB",
    )
    parser.add_argument(
        "--hosts",
        metavar="HOST,…",
        help="run all but the first two nodes on these hosts, by ssh; localhost takes a full share",
    )
    parser.add_argument(
        "--guarded",
        action="store_true",
        help="keep nodes' users out of the kernels' memory (slower)",
    )
    parser.add_argument(
        "--token",
        metavar="MS",
        default=None,
        help=f"time after which a silent node is suspected ({TOKEN_MS}, "
        f"or {TOKEN_EACH_MS} for each node if that is more)",
    )
    parser.add_argument(
        "--console",
        choices=("auto", "none", "xterm", "tmux"),
        default="auto",
        help="windows for the consoles",
    )
    parser.add_argument(
        "-v",
        "--volume",
        metavar="HOSTDIR:NODEDIR[:ro]",
        action="append",
        default=[],
        help="mount a directory of this host in all nodes",
    )
    parser.add_argument("--data", metavar="SIZE", help="give each node a disk of its own, on /data")
    parser.add_argument("-f", "--file", type=Path, help=f"a project's settings (./{NAME})")
    parser.add_argument("--no-file", action="store_true", help=f"do not read ./{NAME}")
    parser.add_argument("--again", action="store_true", help="repeat the cluster's last settings")
    parser.add_argument("--wait", action="store_true", help="wait for the services, too")
    parser.add_argument(
        "--owner",
        metavar="PID",
        type=int,
        default=0,
        help="with --new: delete the cluster when that process ends",
    )
    add_json(parser)


def _choose_memory(args: argparse.Namespace, config: Config) -> int:
    default = MEMORY_MB if args.disks == 1 else MIRROR_MB
    mib = parse_setting("MEMORY", args.memory, "memory") or config.memory_mib or default
    if mib < LEAST_MB:
        talk(f"{mib} MB of memory are too little for a node: each node gets {LEAST_MB} MB")
    return max(mib, LEAST_MB)


def _choose_cpus(args: argparse.Namespace, config: Config) -> int:
    cpus = parse_setting("CPUS", args.cpus, "number of CPUs") or config.cpus or 1
    if cpus > 1 and (args.guarded or config.guarded):
        raise UsageError(
            f"a guarded node cannot have {cpus} CPUs: UML's ptrace mode has one",
            hint="say `--cpus 1`, or leave out --guarded and GUARDED",
        )
    if cpus > (there := len(os.sched_getaffinity(0))):
        talk(f"each node gets {cpus} CPUs, but this host has {there}: the nodes will be slow")
    return cpus


def _image(first: Path | None, second: Path | None, third: Path | None, what: str) -> Path:
    path = first or second or third
    if path is None:
        raise SsiError(f"there is no {what} yet", hint=f"make it with `ssi build {what}`")
    return path


def _build_images(*, needs_root: bool) -> None:
    """Build at a package's first start; in a checkout, the user says when to build."""
    built = find_artifacts()
    with_debian = needs_root and not (built.root and is_imported(built.root))
    has_root = built.root and built.software and has_software(built.root, built.software)
    if is_current() and (has_root or not with_debian):
        return
    from ssi.cli.build import building  # noqa: PLC0415 - later starts need not load rich

    stale = {status.name for status in list_status(BuildOptions()) if status.stale}
    is_supplied = SHIPPED.exists() or os.environ.get("SSI_IMAGES")
    time = "ten minutes" if "kernel" in stale and not is_supplied else "a minute"
    talk(f"The first start of this version makes the images, which takes about {time}.")
    with building() as report:
        build_named([*OWN, "root"] if with_debian else list(OWN), BuildOptions(), report)


def _choose_root(args: argparse.Namespace, config: Config, project: Project | None) -> Path:
    """Return the image for a new root, which a package builds if need be, or the kept root."""
    place, origin = ClusterPlace(args.cluster), project.root if project else None
    given: Path | None = args.root or (None if origin else config.root)
    is_kept = place.root.exists() and place.spec.exists() and not args.fresh
    has_all = given and (args.kernel or config.kernel) and (args.initrd or config.ramdisk)
    if IS_PACKAGE and not has_all:
        _build_images(needs_root=not (given or origin or (is_kept and not find_artifacts().root)))
    if project and origin and not (given or is_kept):
        from ssi.cli.prepared import find_root  # noqa: PLC0415 - only projects need it

        return find_root(origin, project.size_mib)
    return _image(given, find_artifacts().root, place.root if is_kept else None, "root")


def _request(
    args: argparse.Namespace, config: Config, project: Project | None = None
) -> StartRequest:
    for text in args.publish:
        parse_published(text)
    args.disks = args.disks or 1
    nodes = "3" if args.nodes is None else args.nodes
    count = parse_number(nodes, "number of nodes", args.disks, MAX_NODE)
    names = [] if args.hosts is None else parse_hosts(args.hosts)
    hosts = place_nodes(count, names, args.disks)
    data, volumes = parse_data(args.data), [parse_volume(text) for text in args.volume]
    check_volumes(volumes)
    memory, cpus = _choose_memory(args, config), _choose_cpus(args, config)
    swap = parse_setting("SWAP", args.swap, "swap") or config.swap_mib or SWAP_MB
    token = parse_setting("TOKEN", args.token, "token time") or config.token_ms
    root = _choose_root(args, config, project)
    built = find_artifacts()
    ramdisk = _image(args.initrd, config.ramdisk, built.ramdisk, "ramdisk")
    kernel = _image(args.kernel, config.kernel, built.kernel, "kernel")
    spec = ClusterSpec(
        id=args.cluster,
        kernel=kernel,
        ramdisk=ramdisk,
        root_source="",
        memory_mib=memory,
        disks=args.disks,
        swap_mib=swap,
        cpus=cpus,
        token_ms=token or choose_token(count),
        nodes=count,
        hosts=tuple(names),
        data_mib=data,
        volumes=tuple(map(str, volumes)),
        owner=args.owner,
        publish=tuple(args.publish),
        guarded=args.guarded or config.guarded,
        addresses=tuple(dict.fromkeys(args.address or [CLUSTER_ADDRESS])),
    )
    software = built.software if ramdisk == built.ramdisk else None
    return StartRequest(tuple(range(1, count + 1)), spec, root, args.fresh, software, hosts)


def _check_owner(owner: int, last: ClusterSpec | None) -> None:
    if last and last.owner != owner:
        raise UsageError(f"--owner would delete the kept cluster {last.id}", hint="add --new")
    if not Path(f"/proc/{owner}").exists():
        raise UsageError(f"--owner: there is no process {owner}")


def _prepare(
    request: StartRequest, project: Project | None, last: ClusterSpec | None
) -> StartRequest:
    """Make the files that volumes and a project need; a kept root stays as it is."""
    check_images(request)
    if request.spec.volumes and explain_stale(VIRTIOFSD):
        from ssi.cli.progress import reporting  # noqa: PLC0415 - later starts need not load rich

        with reporting() as report:
            ensure(VIRTIOFSD, report)
    file, digest = (str(project.file), project.digest) if project else ("", "")
    # A kept root outlives its archive, and `--fresh` could not replace that root.
    is_gone = bool(project and project.root and not project.root.exists())
    if project and project.root and not is_gone:
        digest += f" {describe_origin(project.root)} {project.size_mib}"
    if last and not request.fresh:
        if project and digest != last.preparation and not is_gone:
            talk(
                f"{NAME} has another root, other packages or another set-up than the kept root; "
                "`--fresh` would replace that root"
            )
        file, digest = last.project, last.preparation
    elif project and project.digest:
        from ssi.cli.prepared import prepare_root  # noqa: PLC0415 - only projects need it

        request = dataclasses.replace(request, prepared=prepare_root(project, request))
    spec = dataclasses.replace(request.spec, project=file, preparation=digest)
    return dataclasses.replace(request, spec=spec)


def _wait_services(place: ClusterPlace, node: int) -> bool:
    """Wait until the services have started; show those that have failed, and return False."""
    return not run_command(
        place, node, ["sh", "-c", WAIT], Manner(input=False, timeout_s=SERVICES_S)
    )


def run(args: argparse.Namespace) -> int:
    """Start the cluster."""
    config = read_config()
    for note in config.notes:
        talk(note)
    project, last = complete(args)
    if args.owner:
        _check_owner(args.owner, last)
    if project and not args.again:
        talk(f"using {project.file}" + "".join(f"; the nodes get {one}" for one in args.volume))
    request = _request(args, config, project)
    windows.check(args.console)
    request = _prepare(request, project, last)
    explicit_root = bool(args.root or (config.root and not (project and project.root)))
    place, nodes, notes = start_cluster(request, explicit_root=explicit_root)
    if last and last.nodes and not args.again:
        before = render_settings(last)
        if before != render_settings(place.read_spec() or last):
            notes.append(
                f"the last start had other settings, which `--again` would have repeated: {before}"
            )
    for note in notes:
        talk(note)
    is_serving = not args.wait or _wait_services(place, nodes[0])
    count = len(nodes)
    if args.json:
        print_json({"id": place.id, "nodes": nodes})
    else:
        plural = "node" if count == 1 else "nodes"
        print_line(f"Cluster {place.id} has been started with {count} {plural}")
    windows.open_windows(place.id, nodes, args.console)
    return 0 if is_serving and count == len(request.nodes) else 1
