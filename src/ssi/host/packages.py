# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads packages.txt, the list of Debian packages that this project needs on the host."""

from __future__ import annotations

import enum
import glob
import shutil
from collections.abc import Iterable
from pathlib import Path

from ssi.common.wire import Value

LIST = Path(__file__).with_name("packages.txt")

FOR_SOURCES = frozenset(
    {
        "python3-venv",
        "gcc",
        "libc6-dev",
        "make",
        "flex",
        "bison",
        "bc",
        "perl",
        "patch",
        "xz-utils",
        "debian-archive-keyring",
        "musl-tools",
        "libslirp-dev",
    }
)
"""A copy of ssi with prebuilt files needs none of these packages."""

FOR_DNF = {
    "python3-venv": "python3",
    "libc6-dev": "glibc-devel glibc-static",
    "xz-utils": "xz",
    "libslirp-dev": "libslirp-devel",
    "libelf-dev": "elfutils-libelf-devel",
    "uidmap": "shadow-utils",
    "debian-archive-keyring": "debian-keyring",
    "musl-tools": "musl-gcc",
    "clang-format": "clang-tools-extra",
    "iproute2": "iproute",
    "openssh-client": "openssh-clients",
    "mmdebstrap": "",
    "lintian": "",
    "umoci": "",
}
"""Fedora's names where they differ from Debian's; empty if ssi knows no such package."""


class Need(enum.Enum):
    """The purpose of a package."""

    RUN = "run"
    BUILD = "build"
    TEST = "test"
    QEMU = "qemu"
    MACHINES = "machines"
    EXTRA = "extra"
    OFFER = "offer"


class NeededPackage(Value):
    """A package, the file that shows its presence, and its purpose."""

    name: str
    sign: str
    need: Need
    reason: str

    def find(self) -> str | None:
        """Return the path of the package's program or file, None if missing."""
        if not self.sign.startswith("/"):
            return shutil.which(self.sign)
        return next(iter(sorted(glob.glob(self.sign))), None)  # noqa: PTH207 - the pattern is absolute


def parse_packages(text: str) -> list[NeededPackage]:
    """Return the packages in `text`, which has the format of packages.txt."""
    packages = []
    for line in text.splitlines():
        if line.strip() and not line.startswith("#"):
            name, sign, need, reason = (field.strip() for field in line.split("|", 3))
            packages.append(NeededPackage(name, sign, Need(need), reason))
    return packages


def read_packages(*, shipped: bool = False) -> list[NeededPackage]:
    """Return the packages for UML nodes; with `shipped`, omit those to compile and test."""
    rare = Need.QEMU, Need.MACHINES
    listed = [one for one in parse_packages(LIST.read_text()) if one.need not in rare]
    return [
        one
        for one in listed
        if not (shipped and (one.name in FOR_SOURCES or one.need is Need.TEST))
    ]


def render_commands(packages: Iterable[NeededPackage], apt_options: str = "") -> list[str]:
    """Return the commands of apt and of dnf that install `packages`."""
    names = [one.name for one in packages]
    commands = {
        f"apt-get install {apt_options}": names,
        "dnf install ": [other for name in names if (other := FOR_DNF.get(name, name))],
    }
    return [command + " ".join(words) for command, words in commands.items() if words]


def render_install(*, shipped: bool) -> list[str]:
    """Return the commands that install the missing packages for clusters, if any is missing."""
    wanted = (
        one for one in read_packages(shipped=shipped) if one.need not in {Need.TEST, Need.OFFER}
    )
    missing = (one for one in wanted if not one.find())
    return [f"sudo {one}" for one in render_commands(missing, "--no-install-recommends ")]
