# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi start`: boot a cluster and return when its nodes are members and have mounted the root."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from ssi.cli import windows
from ssi.cli.output import add_json, print_json, print_line, talk
from ssi.cli.request import show_phase
from ssi.common.addresses import CLUSTER_ADDRESS, parse_cluster_address
from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import MAX_NODE
from ssi.common.sizes import parse_number
from ssi.common.totem import TOKEN_EACH_MS, TOKEN_MS
from ssi.host.build.artifacts import find_artifacts, is_current, list_status
from ssi.host.build.options import BuildOptions
from ssi.host.cluster.launch import StartRequest, find_free_cluster, start_cluster
from ssi.host.cluster.spec import FIRST_ID, ClusterSpec, parse_cluster
from ssi.host.config import Config, parse_setting, read_config
from ssi.host.far.placement import parse_hosts, place_nodes
from ssi.host.net.published import parse_published
from ssi.host.packages import require_packages
from ssi.host.paths import IS_PACKAGE, SHIPPED

MEMORY_MB = 160
LEAST_MB = 128
"""With less, the ramdisk and the daemons leave no memory for a command."""
MIRROR_MB = 400
"""The leader of a mirror needs free memory for each write, also while memory is short."""
SWAP_MB = 64


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("count", metavar="N", nargs="?", default="3", help="nodes 1 to N (3)")
    parser.add_argument("-r", "--root", type=Path, help="root image to copy")
    parser.add_argument("-s", "--swap", metavar="SIZE", help=f"swap of each node ({SWAP_MB}M)")
    parser.add_argument("-k", "--kernel", type=Path, help="UML kernel")
    parser.add_argument("-i", "--initrd", type=Path, metavar="RAMDISK", help="ramdisk")
    parser.add_argument("-m", "--memory", metavar="SIZE",
                        help=f"memory of each node, like 400M or 1G ({MEMORY_MB}M)")  # fmt: skip
    parser.add_argument("--cpus", metavar="N", help="CPUs of each node (1)")
    parser.add_argument("-c", "--cluster", type=parse_cluster, default=FIRST_ID,
                        help=f"the cluster's number (default {FIRST_ID})")  # fmt: skip
    parser.add_argument("--new", action="store_true", help="take a cluster number not used so far")
    parser.add_argument("--fresh", action="store_true", help="discard the cluster's kept root")
    parser.add_argument("-p", "--publish", metavar="[ADDR:]PORT[:INNERPORT][@NODE|@cluster]",
                        action="append", default=[],
                        help="lead a port of this host to a port of a node (1) or of the cluster's "
                             "address; see `ssi publish`")  # fmt: skip
    parser.add_argument("--address", type=parse_cluster_address, action="append",
                        help=f"a cluster address ({CLUSTER_ADDRESS}); there may be "
                             "several")  # fmt: skip
    parser.add_argument("--disks", type=int, choices=(1, 2), default=1,
                        help="2: nodes 1 and 2 mirror the root on their own disks, and each node "
                             f"has {MIRROR_MB} MB")  # fmt: skip
    parser.add_argument("--hosts", type=parse_hosts, metavar="HOST,…", default=[],
                        help="run all but the first two nodes on these hosts, by ssh; "
                             "localhost takes a full share")  # fmt: skip
    parser.add_argument("--guarded", action="store_true",
                        help="keep nodes' users out of the kernels' memory (slower)")  # fmt: skip
    parser.add_argument("--token", metavar="MS", default=None,
                        help=f"time after which a silent node is suspected ({TOKEN_MS}, "
                             f"or {TOKEN_EACH_MS} for each node if that is more)")  # fmt: skip
    parser.add_argument("--console", choices=("auto", "none", "xterm", "tmux"), default="auto",
                        help="windows for the consoles")  # fmt: skip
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


def _image(option: Path | None, configured: Path | None, built: Path | None, what: str) -> Path:
    path = option or configured or built
    if path is None:
        raise SsiError(f"there is no {what} yet", hint=f"make it with `ssi build {what}`")
    return path


def _build_images() -> None:
    """Build at a package's first start; in a checkout, the user says when to build."""
    from ssi.cli.build import build_with_progress  # noqa: PLC0415 - later starts need not load rich

    require_packages(shipped=SHIPPED.exists())
    stale = {status.name for status in list_status(BuildOptions()) if status.stale}
    time = "ten minutes" if "kernel" in stale and not SHIPPED.exists() else "a minute"
    talk(f"The first start of this version makes the images, which takes about {time}.")
    build_with_progress("all", BuildOptions())


def _request(args: argparse.Namespace, config: Config) -> StartRequest:
    for text in args.publish:
        parse_published(text)
    count = parse_number(args.count, "number of nodes", args.disks, MAX_NODE)
    hosts = place_nodes(count, args.hosts, args.disks)
    memory, cpus = _choose_memory(args, config), _choose_cpus(args, config)
    swap = parse_setting("SWAP", args.swap, "swap") or config.swap_mib or SWAP_MB
    token = parse_setting("TOKEN", args.token, "token time") or config.token_ms
    given = args.kernel or config.kernel, args.initrd or config.ramdisk, args.root or config.root
    if IS_PACKAGE and not all(given) and not is_current():
        _build_images()
    built = find_artifacts()
    ramdisk = _image(args.initrd, config.ramdisk, built.ramdisk, "ramdisk")
    kernel = _image(args.kernel, config.kernel, built.kernel, "kernel")
    root = _image(args.root, config.root, built.root, "root")
    spec = ClusterSpec(
        id=find_free_cluster() if args.new else args.cluster, kernel=kernel, ramdisk=ramdisk,
        root_source="", memory_mib=memory, disks=args.disks, swap_mib=swap, cpus=cpus,
        token_ms=token or max(TOKEN_MS, count * TOKEN_EACH_MS),
        publish=tuple(args.publish), guarded=args.guarded or config.guarded,
        addresses=tuple(dict.fromkeys(args.address or [CLUSTER_ADDRESS])),
    )  # fmt: skip
    software = built.software if ramdisk == built.ramdisk else None
    return StartRequest(tuple(range(1, count + 1)), spec, root, args.fresh, software, hosts)


def run(args: argparse.Namespace) -> int:
    """Start the cluster."""
    config = read_config()
    for note in config.notes:
        talk(note)
    request = _request(args, config)
    windows.check(args.console)
    explicit_root = bool(args.root or config.root)
    place, nodes, notes = start_cluster(request, show_phase, explicit_root=explicit_root)
    for note in notes:
        talk(note)
    count = len(nodes)
    if args.json:
        print_json({"id": place.id, "nodes": nodes})
    else:
        plural = "node" if count == 1 else "nodes"
        print_line(f"Cluster {place.id} has been started with {count} {plural}")
    windows.open_windows(place.id, nodes, args.console)
    return 0 if count == len(request.nodes) else 1
