# SPDX-License-Identifier: GPL-2.0-or-later
"""The Debian system on a machine that becomes a node: packages, kernel, interfaces, BMC."""

from __future__ import annotations

import ipaddress
import json
import platform
import re
import urllib.parse
from pathlib import Path

from ssi.common.calling import call
from ssi.common.errors import SsiError, UsageError
from ssi.common.machine import Bmc, Outside
from ssi.host.build.options import BuildOptions, Report
from ssi.host.paths import SHIPPED
from ssi.node.warden.network import INTERFACES

PACKAGES = (
    "busybox", "criu", "curl", "dnsmasq-base", "fdisk", "gfs2-utils", "initramfs-tools", "ipmitool",
    "iproute2", "ipxe", "mdadm", "nftables", "procps", "python3-urwid", "sbd", "wireguard-tools",
)  # fmt: skip
BMC_PORTS = {"ipmi": 623, "redfish": 443}


def prepare(report: Report) -> None:
    """Check this system, and install the missing packages."""
    suite = BuildOptions().suite
    if platform.freedesktop_os_release().get("VERSION_CODENAME") != suite:
        raise SsiError(f"a machine needs Debian {suite}, whose libraries the ramdisk has")
    if not SHIPPED.exists():
        raise SsiError("a machine needs ssi's Debian package", hint="`make package` makes it")
    listed = call("dpkg-query", "-Wf", "${Package} ${db:Status-Status}\n").splitlines()
    if missing := [name for name in PACKAGES if f"{name} installed" not in listed]:
        report.step(f"install {' '.join(missing)}")
        apt = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-y", "--no-install-recommends")
        call(*apt, "update")
        call(*apt, "install", *missing)


def choose_kernel(wanted: str | None) -> str:
    """Return the node's kernel: our newest kernel, or else the running kernel."""
    ours = [path.name.removeprefix("vmlinuz-") for path in Path("/boot").glob("vmlinuz-*-ssi")]
    ours.sort(key=lambda name: [int(number) for number in re.findall(r"\d+", name)])
    version = wanted or (ours[-1] if ours else platform.release())
    for name in "vmlinuz", "initrd.img":
        if not Path(f"/boot/{name}-{version}").exists():
            raise SsiError(f"there is no /boot/{name}-{version}")
    if version not in ours and not call("modinfo", "-k", version, "-F", "version", "gfs2"):
        raise SsiError(
            f"the gfs2 of Linux {version} loses data when two nodes append to a file",
            hint="install the package of `ssi build kernel --machine`, or that of `--dkms`",
        )
    return version


def read_mac(interface: str) -> str:
    """Return an interface's Ethernet address."""
    names = sorted(path.parent.name for path in INTERFACES.glob("*/device"))
    if interface not in names:
        raise UsageError(
            "--interconnect must name a network card", hint=f"there are {', '.join(names)}"
        )
    return (INTERFACES / interface / "address").read_text().strip()


def find_outside() -> Outside | None:
    """Return the users' side: the interface of the default route, with its present settings."""
    for route in json.loads(call("ip", "-j", "-4", "route", "show", "default")):
        mac = (INTERFACES / route["dev"] / "address").read_text().strip()
        for interface in json.loads(call("ip", "-j", "-4", "address", "show", route["dev"])):
            first = interface["addr_info"][0]
            if first.get("dynamic"):
                return Outside(mac)
            return Outside(mac, f"{first['local']}/{first['prefixlen']}", route.get("gateway", ""))
    return None


def parse_bmc(url: str) -> Bmc:
    """Return the BMC that `url` names, without a password; raises UsageError."""
    try:
        parts = urllib.parse.urlsplit(url)
        host = str(ipaddress.IPv4Address(parts.hostname))  # the ramdisk has no name server
        if parts.username and parts.password is None:
            port = parts.port or BMC_PORTS[parts.scheme]
            if parts.scheme == "ipmi" or (parts.scheme == "redfish" and parts.path.strip("/")):
                return Bmc(parts.scheme, host, port, parts.path.rstrip("/"), parts.username, "")
    except (ValueError, KeyError):
        pass
    raise UsageError(
        "--bmc needs a user and an IPv4 address, and no password",
        hint="ipmi://admin@10.0.0.9 or redfish://admin@10.0.0.9/redfish/v1/Systems/1",
    )
