# SPDX-License-Identifier: GPL-2.0-or-later
"""The parts that every root shares: the ramdisk and the private tools, cut from Debian 13."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

from ssi.common.tools import TOOLS
from ssi.host.build.command import Command, run
from ssi.host.build.compiled import OF_RAMDISK, ONLY_USED
from ssi.host.build.digest import digest_files
from ssi.host.build.native import compile_program
from ssi.host.build.options import SUITE, Report
from ssi.host.build.overlay import COMMON_TREE, OURS, list_software
from ssi.host.build.plan import Artifact, remove
from ssi.host.paths import TOP

RAMDISK = f"ramdisk/{SUITE}/ramdisk.zst"


@contextlib.contextmanager
def _unpacked(userland: Path, files: Iterable[Path], root: Path) -> Iterator[Path]:
    """Unpack the userland as `root`, with our `files`, for the time of the block."""
    remove(root)
    root.mkdir()
    try:
        # Only root may make devices, so a plain file replaces the one needed device, /dev/null.
        run(Command(["tar", "-xf", userland, "-C", root, "--exclude=./dev/*"]))
        (root / "dev/null").touch()
        for path in files:
            copy = root / OURS / path.relative_to(TOP)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy, follow_symlinks=False)
        yield root
    finally:
        remove(root)


def _run_inside(root: Path, *argv: str) -> str:
    user = ["--user", "--map-root-user"] if os.getuid() else []
    return run(Command(["unshare", *user, f"--root={root}", f"--wd=/{OURS}/src", *argv]))


def ramdisk_artifact(userland: Artifact) -> Artifact:
    """Return the ramdisk, which is packed in the userland, by that userland's Python and loader."""
    maker = COMMON_TREE / OURS / "mkinitrd"
    files = [maker, *list_software()]
    sources = [path for product in OF_RAMDISK for path in product.sources]

    def build(work: Path, report: Report) -> Path:
        report.step("pack the ramdisk")
        with _unpacked(userland.path, files, work / "root") as root:
            for product in OF_RAMDISK:
                compile_program(product.sources, root / product.name, product.flags + ONLY_USED)
            said = _run_inside(root, f"/{OURS}/{maker.relative_to(TOP)}", "/ramdisk.zst")
            report.note(f"the ramdisk has {said.partition(': ')[2].strip()}")
            return (root / "ramdisk.zst").replace(work / "ramdisk.zst")

    return Artifact("ramdisk", RAMDISK, digest_files(files + sources, TOP), build, (userland,))


def tools_artifact(userland: Artifact) -> Artifact:
    """Return the tar with the private tools."""
    maker = Path(__file__).with_name("tools.py")

    def build(work: Path, report: Report) -> Path:
        report.step("collect ssi's private tools")
        same = "--sort=name", "--mtime=@0", "--owner=root:0", "--group=root:0", "--mode=u=rwX,go=rX"
        with _unpacked(userland.path, [maker, *list_software()], work / "root") as root:
            _run_inside(root, "/usr/bin/python3", "-EsBm", "ssi.host.build.tools")
            run(Command(["tar", "-cf", work / "tools.tar", "-C", root, *same, f".{TOOLS}"]))
        return work / "tools.tar"

    inputs = digest_files([maker, TOP / "src/ssi/common/tools.py"], TOP)
    return Artifact("tools", "tools/tools.tar", inputs, build, (userland,))
