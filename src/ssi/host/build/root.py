# SPDX-License-Identifier: GPL-2.0-or-later
"""The shared root: a disk image with the userland and our own files on GFS2."""

from __future__ import annotations

from pathlib import Path

from ssi.host.build import compiled, native, overlay
from ssi.host.build.digest import digest_file, digest_files, digest_text, list_files
from ssi.host.build.installer import Installation, install
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import Artifact
from ssi.host.build.recipe import read_recipe
from ssi.host.disk import make_blank
from ssi.host.paths import NATIVE, TOP

SIZE = 8 << 30
"""The size that nodes see; the sparse image takes room only for written data."""

OWN = ("root.py", "installer.py")
SOFTWARE = ("overlay.py", "compiled.py")
"""Modules that shape our own files."""

PHASES = {"format": 1, "unpack": 2, "write": 3}


def software_artifact(options: BuildOptions) -> Artifact:
    """Return the tar with our own files; kept, as roots that are in use are renewed from it."""
    recipe = read_recipe(options.recipe)
    own = Path(__file__).parent
    inputs = {
        **{name: digest_file(path) for path, name in overlay.list_overlay(recipe)},
        **{name: digest_text(text) for name, text in overlay.generated_files().items()},
        **digest_files(compiled.list_sources(), NATIVE),
        **digest_files(list_files(TOP / "src/ssi/manual"), TOP),
        **{name: digest_file(own / name) for name in SOFTWARE},
        "native.py": digest_file(Path(native.__file__)),
        "compiler": native.find_quick_compiler(),
    }

    def build(work: Path, report: Report) -> Path:
        report.step("compile the root's own programs")
        target = work / "software.tar"
        overlay.write_overlay(recipe, target)
        return target

    return Artifact("software", f"root/{options.suite}/software.tar", inputs, build)


def root_artifact(
    options: BuildOptions,
    kernel: Artifact,
    ramdisk: Artifact,
    userland: Artifact,
    software: Artifact,
) -> Artifact:
    """Return the root's artifact for `options`."""
    own = Path(__file__).parent
    inputs = {name: digest_file(own / name) for name in OWN}

    def build(work: Path, report: Report) -> Path:
        report.step("install the root")
        disk = work / "root.img"
        disk.unlink(missing_ok=True)
        make_blank(disk, SIZE)
        spec = Installation(kernel.path, ramdisk.path, disk, software.path, userland.path)
        try:
            install(
                spec, work / "console.log",
                lambda phase: report.progress(PHASES.get(phase, 0), len(PHASES) + 1),
            )  # fmt: skip
        except BaseException:
            disk.unlink()
            raise
        return disk

    return Artifact(
        "root", f"root/{options.suite}/root.img", inputs, build,
        (kernel, ramdisk, userland, software), final=True,
    )  # fmt: skip
