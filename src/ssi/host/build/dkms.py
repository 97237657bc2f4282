# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds a DKMS package of the gfs2 and dlm modules with our fixes, for Debian's stock kernel."""

from __future__ import annotations

import re
from pathlib import Path

from ssi.common import uapi
from ssi.host.build.apt import Apt
from ssi.host.build.command import Command, run
from ssi.host.build.digest import digest_files
from ssi.host.build.mirrors import find_mirror
from ssi.host.build.options import SUITE, Report
from ssi.host.build.patches import apply_patch, read_patches
from ssi.host.build.plan import Artifact, remove
from ssi.host.build.source import unpack_source
from ssi.host.paths import IMAGE, TOP

SERIES = "6.12"
NAME = "ssi-gfs2"
MODULES = ("dlm", "gfs2")

CONF = """\
PACKAGE_NAME={name}
PACKAGE_VERSION={version}
BUILD_EXCLUSIVE_KERNEL="^{series}[.]"
AUTOINSTALL=yes
BUILT_MODULE_NAME=(dlm gfs2)
BUILT_MODULE_LOCATION=(fs/dlm fs/gfs2)
DEST_MODULE_LOCATION=(/updates /updates)
"""

CONTROL = """\
Package: {name}-dkms
Version: {version}
Architecture: all
Maintainer: The SSI developers <root@localhost>
Depends: dkms, linux-headers-amd64
Description: gfs2 and dlm of Linux {series} with the fixes that a cluster of SSI needs
"""

SCRIPTS = {
    "postinst": '[ "$1" != configure ] || /usr/lib/dkms/common.postinst {name} {version}',
    "prerm": "dkms remove {name}/{version} --all || true",
}


def _list_fixes() -> list[Path]:
    own = "shm-device|sync-unlink|pinned-pages|decide-under-lock|one-device|new-journals"
    # gfs2-withdrawn-demote corrects code that is newer than this series.
    wanted = f"/upstream/(gfs2|dlm)-(?!withdrawn-demote)|/gfs2-({own})|/dlm-plock-after-fence"
    fixes = [one for one in read_patches() if re.search(wanted, str(one))]
    return [*fixes, IMAGE / "kernel/machine/gfs2-fifo-one-node.patch"]


def _unpack(deb: Path, version: str, sources: Path) -> None:
    unpack_source(deb, sources, *(f"*/fs/{module}" for module in MODULES))
    for fix in _list_fixes():
        apply_patch(fix, sources, f"Linux {version}")
    for module in MODULES:
        with (sources / f"fs/{module}/main.c").open("a") as main:
            main.write(f'MODULE_VERSION("ssi-{uapi.VERSION}");\n')  # for ssi.node.base.features
    # The kernel's trace header includes ../../../fs/dlm/dlm_internal.h.
    (sources / "include/trace/events").mkdir(parents=True)
    (sources / "Kbuild").write_text(
        "obj-m := fs/dlm/ fs/gfs2/\nsubdir-ccflags-y := -I$(src)/include/trace/events\n"
    )


def _build(work: Path, report: Report) -> Path:
    # The newest version, not a tested one: the modules must fit the physical nodes' current kernel.
    report.step(f"download linux-source-{SERIES}")
    apt = Apt(work / "apt", find_mirror())
    apt.update([SUITE], report)
    package = apt.newest(f"linux-source-{SERIES}")
    deb, version = apt.download(package, work), package.version.partition("-")[0]
    words = {"name": NAME, "version": version, "series": SERIES}
    report.step(f"patch the modules of Linux {version}")
    remove(tree := work / "package")
    _unpack(deb, version, sources := tree / f"usr/src/{NAME}-{version}")
    (sources / "dkms.conf").write_text(CONF.format(**words))
    (tree / "DEBIAN").mkdir()
    (tree / "DEBIAN/control").write_text(CONTROL.format(**words))
    for name, line in SCRIPTS.items():
        (tree / "DEBIAN" / name).write_text(f"#!/bin/sh -e\n{line.format(**words)}\n")
        (tree / "DEBIAN" / name).chmod(0o755)
    run(Command(["chmod", "-R", "go=u-w", tree]))
    run(Command(["dpkg-deb", "--root-owner-group", "--build", tree]))
    return tree.with_suffix(".deb")


def dkms_artifact() -> Artifact:
    """Return the package's artifact."""
    inputs = {**digest_files([*_list_fixes(), Path(__file__)], TOP), "version": str(uapi.VERSION)}
    return Artifact("modules for DKMS", f"machine/{NAME}-dkms.deb", inputs, _build)
