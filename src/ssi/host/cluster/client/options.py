# SPDX-License-Identifier: GPL-2.0-or-later
"""The options of a start. Users give them as words, to `ssi start` and to `ssi.testing`."""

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
from ssi.host.cluster.spec import FIRST_ID, parse_cluster
from ssi.host.project import NAME

SWAP_MB = 64
SEPARATE_DATA = "4G"
MEMORY_MB = 160
LEAST_MB = 128
"""With less, the ramdisk and the daemons leave no memory for a command."""
MIRROR_MB = 400
"""The leader of a mirror needs free memory for each write, also while memory is short."""


class StartOptions(Value):
    """What a user asks for. Amounts are texts with units, which the start checks."""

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

    @classmethod
    def from_arguments(cls, args: argparse.Namespace) -> Self:
        """Return what a parser with `add_start_options` has read."""
        return cls(**{name: getattr(args, name) for name in vars(cls())})

    def with_words(self, words: Sequence[str]) -> Self:
        """Return the options after further words of `ssi start`; raises UsageError."""
        parser = _RaisingParser(prog="ssi start", add_help=False)
        add_start_options(parser)
        parser.add_argument("--json", action="store_true")  # the command takes it
        parser.set_defaults(**vars(self))
        return self.from_arguments(parser.parse_args(words))


class _RaisingParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise UsageError(message, hint="see `ssi start -h`")


def add_start_options(parser: argparse.ArgumentParser) -> None:
    """Give `parser` an option for each field of StartOptions."""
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
    parser.add_argument(
        "--separate",
        action=argparse.BooleanOptionalAction,
        help=f"ordinary machines for tests, each with its root on its own disk ({SEPARATE_DATA})",
    )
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
