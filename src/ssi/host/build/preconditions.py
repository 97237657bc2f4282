# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that the host meets a build's requirements before the work begins."""

from __future__ import annotations

import platform
from collections.abc import Callable, Iterator

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host import drivers, probes
from ssi.host.build import builder, installer
from ssi.host.build.mirrors import find_mirror
from ssi.host.capacity import Demand, examine_disks, examine_limits
from ssi.host.checks import Check, failed, passed, require
from ssi.host.packages import Need, NeededPackage, read_packages, render_commands
from ssi.host.paths import SHIPPED, work_dir

ROOT_USED_MIB = 480
"""The allocated size of the default root image, which is a sparse file."""
KERNEL_TREE_MIB = 2300
COPIES_MIB = 100
COMPILER_MIB = 128
CLIENT_MIB = 64
"""The memory of `ssi` itself, and UML's overhead on top of its guest's memory."""

BUILDER = Demand(builder.MEMORY_MIB + CLIENT_MIB, 48, 128, file_mib=2048, address_mib=1024)
DEMANDS = {
    "kernel": Demand(512, 16, 64, file_mib=512, address_mib=1024, cache_mib=100),
    "userland": BUILDER.then(Demand(cache_mib=1100)),
    "sources": Demand(256, 8, 64, file_mib=128, address_mib=1024, cache_mib=150),
    # The installation of the userland runs at the same time.
    "patched": Demand(
        builder.MEMORY_MIB + CLIENT_MIB + COMPILER_MIB, 64, 128, address_mib=1024, cache_mib=150
    ),
    "ramdisk": BUILDER.then(Demand(cache_mib=50)),
    "tools": BUILDER.then(Demand(cache_mib=50)),
    "software": Demand(128, 8, 64, file_mib=64, address_mib=1024, cache_mib=60),
    "root": Demand(
        installer.MEMORY_MIB + CLIENT_MIB, 24, 64, address_mib=1024, cache_mib=ROOT_USED_MIB
    ),
}
"""The resources that the build of each artifact needs."""

KEYRING = "debian-archive-keyring"
IN_A_KERNEL = frozenset({"userland", "ramdisk", "tools", "root"})
COMPILED = frozenset({"ramdisk", "software", "patched"})
FOR_PATCHED = frozenset({"make", "patch", "xz-utils"})
"""Those of the kernel's build tools that the patched programs need too."""


class PendingBuild(Value):
    """The work that a build has to do."""

    made: frozenset[str] = frozenset()
    """The artifacts to make, such as "kernel", "userland" or "root"."""
    copied: frozenset[str] = frozenset()
    """The artifacts to copy from the package."""
    downloads: bool = False
    """Whether the build needs packages from Debian's mirror."""
    root_mib: int = 0


def estimate_build(build: PendingBuild) -> Demand:
    """Return the demand of `build`."""
    demand = Demand(file_mib=COPIES_MIB, cache_mib=COPIES_MIB) if build.copied else Demand()
    for name in build.made:
        demand = demand.then(DEMANDS[name])
    if "kernel" in build.made and not (work_dir() / "kernel").exists():
        demand = demand.then(Demand(cache_mib=KERNEL_TREE_MIB))
    return demand.then(Demand(file_mib=build.root_mib if "root" in build.made else 0))


def check_library() -> Check:
    """Check that the C library can run the package's kernel."""
    least, (name, version) = probes.read_least_glibc(SHIPPED / "linux"), platform.libc_ver()
    if name == "glibc" and int(version.split(".")[1]) >= least:
        return passed("C library", Need.RUN, f"glibc {version}; the kernel needs 2.{least}")
    found = f"{name} {version}" if name else "another C library"
    problem = f"the kernel needs glibc 2.{least}, and this host has {found}"
    return failed("C library", Need.RUN, problem, "use a newer system")


def check_package(package: NeededPackage, *, required: bool) -> Check:
    """Check that a package is installed."""
    if found := package.find():
        return passed(package.name, package.need, found)
    problem = f"{package.name} is not installed: {package.reason}"
    remedy = ", or ".join(render_commands([package]))
    return failed(package.name, package.need, problem, remedy, required=required)


def check_mirror(find_uri: Callable[[], str], *, required: bool) -> Check:
    """Check that `find_uri` finds a mirror of Debian; it raises BuildError otherwise."""
    try:
        return passed("package mirror", Need.BUILD, find_uri())
    except BuildError as error:
        other = "`ssi build root --from FILE` uses a container image instead"
        remedy = "; ".join(filter(None, (error.hint, other if SHIPPED.exists() else "")))
        remedy = remedy or "check the network"
        problem = " ".join(str(error).split())
        return failed("package mirror", Need.BUILD, problem, remedy, required=required)


def list_needed_packages(build: PendingBuild) -> list[NeededPackage]:
    """Return the host's packages without which `build` would fail."""
    needs = {Need.RUN} if build.made & COMPILED else set()
    needs |= {Need.RUN, Need.BUILD} if "kernel" in build.made else set()
    names = FOR_PATCHED if "patched" in build.made else frozenset()
    needed = (one for one in read_packages() if one.need in needs or one.name in names)
    # The user's own sources, or a mirror with its own key, need no keys of Debian.
    return [one for one in needed if one.name != KEYRING]


def _examine_sources(build: PendingBuild) -> Iterator[Check]:
    """Check the programs and the downloads that `build` needs."""
    if "kernel" in build.copied and SHIPPED.exists():
        yield check_library()
    if absent := [one for one in list_needed_packages(build) if not one.find()]:
        problem = f"not installed: {', '.join(one.name for one in absent)}"
        yield failed("build tools", Need.BUILD, problem, ", or ".join(render_commands(absent)))
    if build.downloads:
        # The build is about to contact the mirror anyway, with longer timeouts than a probe.
        yield check_mirror(lambda: find_mirror().uri, required=True)


def require_build(build: PendingBuild) -> None:
    """Raise SsiError, with the remedy, if this host cannot carry out `build`."""
    if not (build.made or build.copied):
        return
    require([probes.check_processor()])
    require(examine_limits(demand := estimate_build(build)))
    if build.made & IN_A_KERNEL:
        require(drivers.DEFAULT.examine_host())
    require(examine_disks(demand))
    require(_examine_sources(build))
