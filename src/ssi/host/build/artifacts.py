# SPDX-License-Identifier: GPL-2.0-or-later
"""The artifacts that can be built (kernel, ramdisk and root) and their inputs."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from ssi.common.wire import Value
from ssi.host.build.command import Command, run
from ssi.host.build.compiled import OF_RAMDISK
from ssi.host.build.digest import digest_file, digest_files
from ssi.host.build.kernel import kernel_artifact
from ssi.host.build.native import compile_program
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.overlay import COMMON_TREE, OURS, list_software
from ssi.host.build.plan import Artifact, ensure, explain_stale, remove
from ssi.host.build.root import root_artifact, software_artifact
from ssi.host.build.userland import find_mode, userland_artifact
from ssi.host.disk import copy_disk
from ssi.host.paths import SHIPPED, TOP, cache_dir
from ssi.host.uml.backtrace import name_symbols

MADE = {
    "kernel": ("kernel",), "ramdisk": ("ramdisk",), "root": ("userland", "root"),
    "all": ("kernel", "userland", "root"),
}  # fmt: skip
"""The artifacts of each `ssi build` target. The userland is listed so that --force brings newer
packages into a root."""


class Artifacts(Value):
    """The artifacts that are built already."""

    kernel: Path | None
    ramdisk: Path | None
    root: Path | None
    software: Path | None
    """Our own files in that root, for roots that are in use."""


class BuildStatus(Value):
    """One artifact and, if stale, the reason."""

    name: str
    path: str
    stale: str
    size: int


def _existing(path: Path) -> Path | None:
    return path if path.exists() else None


def find_artifacts(suite: str = "trixie") -> Artifacts:
    """Return the built artifacts, fresh or stale; takes no time."""
    images = cache_dir() / "images"
    return Artifacts(
        _existing(images / "kernel/linux"),
        _existing(images / f"ramdisk/{suite}/ramdisk.zst"),
        _existing(images / f"root/{suite}/root.img"),
        _existing(images / f"root/{suite}/software.tar"),
    )


def _shipped_artifact(name: str, file: str) -> Artifact:
    """Return the copy of a file that a package brings along, so that its user needs no compiler."""
    source = SHIPPED / Path(file).name

    def build(work: Path, _: Report) -> Path:
        symbols = name_symbols(cache_dir() / "images" / file)
        remove(symbols)
        if name_symbols(source).exists():
            symbols.parent.mkdir(parents=True, exist_ok=True)
            copy_disk(name_symbols(source), symbols)
        return Path(shutil.copy(source, work))

    return Artifact(name, file, {"the package's file": digest_file(source)}, build)


def _ramdisk_artifact(options: BuildOptions, userland: Artifact) -> Artifact:
    """Return the ramdisk, which is packed in the userland, by that userland's Python and loader."""
    maker = COMMON_TREE / "usr/sbin/cluster_mkinitrd"
    files = [maker, *list_software()]
    sources = [path for product in OF_RAMDISK for path in product.sources]

    def build(work: Path, report: Report) -> Path:
        report.step("pack the ramdisk")
        root, target = work / "root", work / "ramdisk.zst"
        remove(root)
        root.mkdir()
        try:
            # Only root may make devices, so a plain file replaces the one needed device, /dev/null.
            run(Command(["tar", "-xf", userland.path, "-C", root, "--exclude=./dev/*"]))
            (root / "dev/null").touch()
            for path in files:
                copy = root / OURS / path.relative_to(TOP)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(path, copy, follow_symlinks=False)
            for product in OF_RAMDISK:
                compile_program(product.sources, root / product.name, product.flags)
            user = ["--user", "--map-root-user"] if os.getuid() else []
            program = f"/{OURS}/{maker.relative_to(TOP)}"
            said = run(Command(["unshare", *user, f"--root={root}", program, "/ramdisk.zst"]))
            (root / "ramdisk.zst").replace(target)
        finally:
            remove(root)
        report.note(f"the ramdisk has {said.partition(': ')[2].strip()}")
        return target

    file = f"ramdisk/{options.suite}/ramdisk.zst"
    return Artifact("ramdisk", file, digest_files(files + sources, TOP), build, (userland,))


def _plan_software(options: BuildOptions, userland: Artifact) -> tuple[Artifact, Artifact]:
    """Return the ramdisk and the root's own files; a package ships both for the default root."""
    if SHIPPED.exists() and not options.recipe and options.suite == BuildOptions().suite:
        return (
            _shipped_artifact("ramdisk", f"ramdisk/{options.suite}/ramdisk.zst"),
            _shipped_artifact("software", f"root/{options.suite}/software.tar"),
        )
    return _ramdisk_artifact(options, userland), software_artifact(options)


def _plan(options: BuildOptions) -> dict[str, Artifact]:
    is_shipped = SHIPPED.exists() and not options.source
    kernel = _shipped_artifact("kernel", "kernel/linux") if is_shipped else kernel_artifact(options)
    userland = userland_artifact(options)
    ramdisk, software = _plan_software(options, userland)
    root = root_artifact(options, kernel, ramdisk, userland, software)
    return {"kernel": kernel, "userland": userland, "ramdisk": ramdisk, "root": root}


def is_current() -> bool:
    """Return whether all images are there, with this version's programs in them."""
    built, options = find_artifacts(), BuildOptions()
    if not (built.kernel and built.ramdisk and built.root):
        return False
    return not explain_stale(_plan_software(options, userland_artifact(options))[1])


def build(what: str, options: BuildOptions, report: Report) -> None:
    """Build the stale artifacts of the target `what` in MADE, with their dependencies."""
    plan = _plan(options)
    if what != "kernel" and explain_stale(plan["userland"]):
        find_mode()  # report missing permissions now, not after minutes
    for name in MADE[what]:
        ensure(plan[name], report, force=options.force)


def list_status(options: BuildOptions) -> list[BuildStatus]:
    """Return the status of each artifact."""
    rows = []
    for artifact in _plan(options).values():
        size = artifact.path.stat().st_blocks * 512 if artifact.path.exists() else 0
        stale = explain_stale(artifact) or ""
        rows.append(BuildStatus(artifact.name, str(artifact.path), stale, size))
    return rows
