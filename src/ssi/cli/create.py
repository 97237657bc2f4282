# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi create`: make this Debian machine node 1 of a new cluster of real machines.

The command copies this system to the cluster's root, and adds a boot entry. The machine's own
system stays in GRUB's menu. Stop databases first, as for any copy of a running system.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import getpass
import ipaddress
import os
from collections.abc import Iterator
from pathlib import Path

from ssi.cli.output import print_line
from ssi.cli.progress import reporting
from ssi.common.addresses import NETWORK
from ssi.common.errors import SsiError, UsageError
from ssi.host.build.command import system_path
from ssi.provision import system
from ssi.provision.install import Installer, InstallOptions


def add_machine_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that describe a machine."""
    parser.add_argument(
        "--interconnect", metavar="INTERFACE", help="the network card that leads to the other nodes"
    )
    parser.add_argument(
        "--mirror", type=Path, metavar="DISK", help="an internal disk for a half of a mirrored root"
    )
    parser.add_argument("--erase", action="store_true", help="use a disk that is not empty")
    parser.add_argument(
        "--bmc",
        metavar="URL",
        type=system.parse_bmc,
        help="the machine's power switch: ipmi://USER@ADDRESS[:PORT][/CIPHERSUITE] "
        "or redfish://USER@ADDRESS/redfish/v1/Systems/ID; the password comes "
        "from SSI_BMC_PASSWORD or the terminal",
    )
    parser.add_argument(
        "--kernel", metavar="VERSION", help="a kernel in /boot (the newest -ssi, else the running)"
    )


def read_options(args: argparse.Namespace) -> InstallOptions:
    """Return those options."""
    if bmc := args.bmc:
        password = os.environ.get("SSI_BMC_PASSWORD") or getpass.getpass("The BMC's password: ")
        bmc = dataclasses.replace(bmc, password=password)
    return InstallOptions(args.interconnect or "", args.kernel, bmc, args.mirror, args.erase)


@contextlib.contextmanager
def administering() -> Iterator[None]:
    """Run a verb that needs root and root's programs; explain a failed system call."""
    if os.getuid():
        raise SsiError("only root may do that", hint="use sudo")
    os.environ["PATH"] = system_path()
    os.umask(0o022)
    try:
        yield
    except OSError as error:
        raise SsiError(str(error)) from error


def _parse_network(text: str) -> str:
    with contextlib.suppress(ValueError):
        network = ipaddress.IPv4Network(text)
        if network.prefixlen == 24 and not network.overlaps(ipaddress.IPv4Network(f"{NETWORK}/23")):
            return str(network)
    raise UsageError(f"--network {text}: that is no /24 network outside {NETWORK}/23")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--disk", type=Path, help="the disk that all machines share")
    add_machine_options(parser)
    parser.add_argument(
        "--network",
        type=_parse_network,
        default="10.50.0.0/24",
        help="unused addresses for the interconnect (%(default)s)",
    )
    parser.add_argument(
        "--mtu",
        type=int,
        default=1500,
        help="the interconnect's largest packet, which all cards and switches must take (1500)",
    )
    parser.add_argument(
        "--token",
        metavar="MS",
        type=int,
        default=3000,
        help="time after which a silent node is suspected (3000)",
    )
    parser.add_argument(
        "--watchdog",
        metavar="S",
        type=int,
        default=10,
        help="time after which a machine without its shared disk resets; sbd "
        "confirms a death after twice that time (10)",
    )


def run(args: argparse.Namespace) -> int:
    """Install node 1."""
    if bool(args.disk) == bool(args.mirror):
        raise UsageError("the root needs either --disk or --mirror")
    for name, low, high in ("mtu", 1400, 32000), ("token", 1000, 60000), ("watchdog", 5, 120):
        if not low <= getattr(args, name) <= high:
            raise UsageError(f"--{name} is from {low} to {high}")
    with administering():
        options = read_options(args)
        with reporting() as report:
            Installer(options, report).create(
                args.disk, args.network, args.mtu, args.token, args.watchdog
            )
    print_line("After a reboot this machine is node1")
    return 0
