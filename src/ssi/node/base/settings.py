# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads a node's settings, such as its number and devices, from the kernel command line."""

from __future__ import annotations

import dataclasses
import functools
import re
from pathlib import Path

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import UsageError
from ssi.common.names import NodeNames
from ssi.common.nodes import parse_node

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""Identifies this boot of the node."""

MIRROR, SERVED = "mirror", "served"
UML = "uml"
ANY_VERSION = "any"
"""With this version a node is always admitted, so that `ssi renew` can reach its disk."""
CMDLINE = Path("/proc/cmdline")
"""The ramdisk's builder loads this module without /proc."""
IS_STANDALONE = CMDLINE.exists() and "ssi.root=separate" in CMDLINE.read_text().split()
"""Whether this is a standalone node. It only chooses the daemon in `main`, and `ROOT_FS`."""
FENCING_SETTINGS = Path("/run/warden/settings")
"""The devices that a physical node's fencing daemon has found, as kernel parameters."""


@dataclasses.dataclass(frozen=True, slots=True)
class Settings:
    """A node's settings; read once at its start."""

    node: int
    cluster: str = "ssi"
    token_ms: int = 1000
    root: str = "/dev/ubda"
    """A device, MIRROR, "separate", or SERVED on a remote host."""
    half: str = ""
    """A storage node's mirror disk."""
    image: str = "/dev/ubda"
    """The root image that a standalone node reads."""
    alone: str = ""
    """Set by an administrator who knows that the other mirror disk is lost."""
    version: str = ""
    """Replaces the version that a physical node's fencing daemon reports."""
    platform: str = "virtual"
    hypervisor: str = ""
    """See `name_hypervisor`."""
    swap: str = "/dev/ubdb"
    line: str = "/dev/ttyS0"
    streams: str = "/dev/ttyS2"
    console: str = "tty0"
    interface: str = "vec0"
    address: str = CLUSTER_ADDRESS
    """The cluster addresses, separated by commas."""
    data: str = ""
    """The node's data disk."""
    volumes: str = ""
    """The host's directories, separated by commas: ro or rw, and the mount point in hex."""
    roles: str = ""
    """The names and sizes of the cluster's roles, as in db:2,client:1."""

    @property
    def names(self) -> NodeNames:
        """The host names of all nodes."""
        return NodeNames.from_text(self.roles)

    @property
    def is_virtual(self) -> bool:
        """Whether a supervisor runs this node. A physical node has a fencing daemon instead."""
        return self.platform == "virtual"

    @property
    def addresses(self) -> tuple[str, ...]:
        """The cluster addresses as a tuple."""
        return tuple(self.address.split(","))


def parse_settings(cmdline: str) -> Settings:
    """Return the settings in the parameters ``ssi.KEY=VALUE`` of `cmdline`, or raise UsageError."""
    parameters = (text.partition("=") for text in cmdline.split() if text.startswith("ssi."))
    given = {key.removeprefix("ssi."): value for key, _, value in parameters}
    kinds = {field.name: field.type for field in dataclasses.fields(Settings)}
    if unknown := given.keys() - kinds.keys():
        raise UsageError(f"kernel command line: unknown parameter ssi.{min(unknown)}")
    if "node" not in given:
        raise UsageError("kernel command line: ssi.node=N is missing")
    node = parse_node(given.pop("node"))
    token_ms = given.pop("token_ms", "1000")
    if not re.fullmatch("[0-9]{1,9}", token_ms):
        raise UsageError(f"kernel command line: ssi.token_ms={token_ms} is not a number")
    return Settings(node=node, token_ms=int(token_ms), **given)


@functools.cache
def name_hypervisor() -> str:
    """Return what runs this virtual node, in systemd's words; empty for a physical node."""
    if "User Mode Linux" in Path("/proc/cpuinfo").read_text():
        return UML
    found = re.search(r"\bssi\.hypervisor=(\w+)", CMDLINE.read_text())
    return found[1] if found else ""


def read_settings() -> Settings:
    """Return the settings of the running kernel."""
    found = FENCING_SETTINGS.read_text() if FENCING_SETTINGS.exists() else ""
    return parse_settings(f"{found} {CMDLINE.read_text()}")
