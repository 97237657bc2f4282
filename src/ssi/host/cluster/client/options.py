# SPDX-License-Identifier: GPL-2.0-or-later
"""The options of a start, and their parser, which `ssi start` and `ssi.testing` share."""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn, Self

from ssi.common.addresses import CLUSTER_ADDRESS, parse_cluster_address
from ssi.common.errors import UsageError
from ssi.common.totem import TOKEN_EACH_MS, TOKEN_MS
from ssi.common.wire import Value
from ssi.host.cluster.kinds import STANDALONE_DATA, ClusterKind, choose_kind
from ssi.host.cluster.spec import FIRST_ID, parse_cluster
from ssi.host.nodes.choice import NAMES
from ssi.host.project import NAME, Overrides
from ssi.host.replay.settings import Replay

SWAP_MB = 64
MEMORY_MB = 160
LEAST_MB = 128
"""With less, the ramdisk and the daemons leave no memory for a command."""
MIRROR_MB = 400
"""The primary storage node needs free memory for each write, even under memory pressure."""


class StartOptions(Value):
    """The options as the user gave them. Sizes are strings with units, which the start checks."""

    nodes: str | None = None
    root: Path | None = None
    swap: str | None = None
    kernel: Path | None = None
    initrd: Path | None = None
    memory: str | None = None
    cpus: str | None = None
    cluster: int | None = None
    new: bool = False
    fresh: bool = False
    publish: list[str] = dataclasses.field(default_factory=list)
    address: list[str] | None = None
    disks: int | None = None
    hosts: str | None = None
    guarded: bool = False
    token: str | None = None
    console: str = "none"
    volume: list[str] = dataclasses.field(default_factory=list)
    data: str | None = None
    file: Path | None = None
    no_file: bool = False
    again: bool = False
    wait: bool = False
    owner: int = 0
    separate: bool | None = None
    driver: str | None = None
    accel: str | None = None
    # Only ssi.testing sets the remaining fields.
    overrides: Overrides | None = None
    follows_logs: bool = False
    captures: bool = False
    replay: Replay | None = None

    @property
    def kind(self) -> ClusterKind:
        """The kind of cluster that these options ask for."""
        return choose_kind(separate=self.separate)

    @classmethod
    def from_arguments(cls, args: argparse.Namespace) -> Self:
        """Return what a parser with `add_start_options` has read."""
        return cls(**{name: getattr(args, name) for name in vars(cls()).keys() & vars(args)})

    def with_words(self, words: Sequence[str]) -> Self:
        """Return these options, overridden by more arguments of `ssi start`; raises UsageError."""
        parser = _RaisingParser(prog="ssi start", add_help=False)
        add_start_options(parser)
        parser.add_argument("--json", action="store_true")  # `ssi start` accepts it
        parser.set_defaults(**vars(self))
        return self.from_arguments(parser.parse_args(words))


class _RaisingParser(argparse.ArgumentParser):
    """An argument parser that raises UsageError instead of exiting."""

    def error(self, message: str) -> NoReturn:
        raise UsageError(message, hint="see `ssi start -h`")


def add_start_options(parser: argparse.ArgumentParser) -> None:
    """Give `parser` the options that StartOptions describes."""
    parser.add_argument("nodes", metavar="N", nargs="?", help="start nodes 1 to N (default: 3)")
    parser.add_argument(
        "-r",
        "--root",
        type=Path,
        help="the root image from which a new cluster's root disk is copied",
    )
    parser.add_argument(
        "-s", "--swap", metavar="SIZE", help=f"the swap space of each node (default: {SWAP_MB}M)"
    )
    parser.add_argument("-k", "--kernel", type=Path, help="the kernel to boot")
    parser.add_argument("-i", "--initrd", type=Path, metavar="RAMDISK", help="the ramdisk to boot")
    parser.add_argument(
        "-m",
        "--memory",
        metavar="SIZE",
        help=f"the memory of each node, such as 400M or 1G (default: {MEMORY_MB}M)",
    )
    parser.add_argument("--cpus", metavar="N", help="the number of CPUs of each node (default: 1)")
    parser.add_argument(
        "--driver",
        choices=NAMES,
        help="run the nodes as User-Mode Linux kernels, or in QEMU, which is experimental "
        "(default: uml)",
    )
    parser.add_argument(
        "--accel",
        metavar="{auto,kvm,tcg}",
        help="with --driver qemu: require KVM, or emulate the CPUs with TCG (default: auto, which "
        "uses KVM if it is available)",
    )
    parser.add_argument(
        "-c", "--cluster", type=parse_cluster, help=f"the cluster's number (default: {FIRST_ID})"
    )
    parser.add_argument(
        "--new", action="store_true", help="start a new cluster with an unused number"
    )
    parser.add_argument(
        "--fresh",
        action="store_true",
        help="discard the cluster's persistent root disk, and copy the root image again",
    )
    parser.add_argument(
        "-p",
        "--publish",
        metavar="[ADDR:]PORT[:INNERPORT][@NODE|@cluster]",
        action="append",
        default=[],
        help="forward a port of this host to a node (default: node 1) or to the cluster address; "
        "see `ssi publish`",
    )
    parser.add_argument(
        "--address",
        type=parse_cluster_address,
        action="append",
        help=f"a cluster address; the option can be repeated (default: {CLUSTER_ADDRESS})",
    )
    parser.add_argument(
        "--disks",
        type=int,
        choices=(1, 2),
        help="with 2, nodes 1 and 2 mirror the root file system on disks of their own, and the "
        f"default of --memory becomes {MIRROR_MB} MB",
    )
    parser.add_argument(
        "--hosts",
        metavar="HOST,…",
        help="run nodes 1 and 2 on this host, and the other nodes on these hosts, through ssh; "
        "include localhost to give this host an equal share",
    )
    parser.add_argument(
        "--guarded",
        action="store_true",
        help="use ptrace mode, which is slower but keeps a node's users out of its kernel's memory",
    )
    parser.add_argument(
        "--token",
        metavar="MS",
        default=None,
        help="how long a node may be silent before the others suspect it, which is corosync's "
        f"token timeout (default: {TOKEN_EACH_MS} ms per node, but at least {TOKEN_MS} ms)",
    )
    parser.add_argument(
        "--console",
        choices=("auto", "none", "xterm", "tmux"),
        default="auto",
        help="open a window for each node's console (default: auto)",
    )
    parser.add_argument(
        "-v",
        "--volume",
        metavar="HOSTDIR:NODEDIR[:ro]",
        action="append",
        default=[],
        help="mount a directory of this host in all nodes",
    )
    parser.add_argument(
        "--data", metavar="SIZE", help="give each node a data disk of this size, mounted on /data"
    )
    parser.add_argument(
        "--separate",
        action=argparse.BooleanOptionalAction,
        help="start standalone nodes for tests, which share no files or processes; each writes to "
        f"its own data disk (default size: {STANDALONE_DATA})",
    )
    parser.add_argument(
        "-f",
        "--file",
        type=Path,
        help=f"read the project's settings from this file (default: ./{NAME})",
    )
    parser.add_argument("--no-file", action="store_true", help=f"do not read ./{NAME}")
    parser.add_argument(
        "--again", action="store_true", help="use the settings of the cluster's last start"
    )
    parser.add_argument(
        "--wait", action="store_true", help="also wait until the services have started"
    )
    parser.add_argument(
        "--owner",
        metavar="PID",
        type=int,
        default=0,
        help="with --new: delete the cluster when process PID exits",
    )
