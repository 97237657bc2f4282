# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the root image, a GFS2 disk with the userland and our own files, and the tar of these."""

from __future__ import annotations

from pathlib import Path

from ssi.common.errors import UsageError
from ssi.host.build import compiled, native, overlay
from ssi.host.build.base import list_daemons, place_patched
from ssi.host.build.digest import (
    digest_file,
    digest_files,
    digest_text,
    digest_tree_state,
    list_files,
)
from ssi.host.build.installer import Installation, install
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.patched import list_versions, sources_artifact
from ssi.host.build.plan import Artifact
from ssi.host.build.ramdisk import PATCHED
from ssi.host.build.recipe import read_recipe
from ssi.host.disk import make_blank
from ssi.host.paths import INTERFACE, NATIVE, TOP

OWN = ("root.py", "installer.py")
SOFTWARE = ("overlay.py", "compiled.py")
"""The modules whose code determines the contents of the software tar."""

ORIGIN = "--from"
"""The input that marks an imported root image."""

PHASES = {"format": 1, "unpack": 2, "write": 3}


def software_artifact(options: BuildOptions, tools: Artifact) -> Artifact:
    """Return the tar with our own files. It stays in the cache to upgrade persistent root disks."""
    recipe = read_recipe(options.recipe)
    # cluster_mkinitrd needs the daemons.
    daemons, sources = list_daemons(), sources_artifact()
    own = Path(__file__).parent
    inputs = {
        **{name: digest_file(path) for path, name in overlay.list_overlay(recipe)},
        **{name: digest_text(text) for name, text in overlay.generated_files().items()},
        **digest_files(compiled.list_sources(), NATIVE),
        **digest_files([INTERFACE], TOP),
        **digest_files(list_files(TOP / "src/ssi/manual"), TOP),
        **{name: digest_file(own / name) for name in SOFTWARE},
        **tools.inputs,
        "native.py": digest_file(Path(native.__file__)),
        "compiler": native.find_quick_compiler(),
    }

    def build(work: Path, report: Report) -> Path:
        report.step("compile ssi's programs for the root image")
        target = work / "software.tar"
        versions = work / "versions"
        versions.write_text("".join(f"{line}\n" for line in list_versions(sources.path)))
        patched = {**place_patched(daemons), f"{PATCHED}/versions": versions}
        overlay.write_overlay(recipe, tools.path, patched, target)
        return target

    file = f"root/{options.suite if options.recipe else SUITE}/software.tar"
    return Artifact("software", file, inputs, build, (tools, *daemons, sources))


def describe_origin(origin: Path) -> str:
    """Return a text that changes when the archive or directory does; raises UsageError."""
    try:
        status = origin.stat()
        state = digest_tree_state(origin) if origin.is_dir() else status.st_size
    except OSError as error:
        raise UsageError(f"{error.filename}: {error.strerror}") from error
    return f"{origin.resolve()} {state} {status.st_ctime_ns}"


def root_artifact(
    options: BuildOptions,
    kernel: Artifact,
    ramdisk: Artifact,
    software: Artifact,
    userland: Artifact,
) -> Artifact:
    """Return the root image's artifact for `options`; an imported one does not need `userland`."""
    own = Path(__file__).parent
    inputs = {name: digest_file(own / name) for name in OWN} | {"size": str(options.size_mib)}
    needs = [kernel, ramdisk, software]
    if options.origin:
        inputs |= {ORIGIN: describe_origin(options.origin), **digest_files([own / "imports"], own)}
    else:
        needs.append(userland)

    def build(work: Path, report: Report) -> Path:
        disk, imported = work / "root.img", work / "imported.tar"
        try:
            if options.origin:
                from ssi.host.build.imports.fitting import import_root  # noqa: PLC0415 - for a quick start

                report.step(f"read {options.origin}")
                if off := import_root(options.origin, software.path, options.size_mib, imported):
                    report.note(
                        f"disabled these services, which would disturb a node: {', '.join(off)}"
                    )
            report.step("write the root image")
            disk.unlink(missing_ok=True)
            make_blank(disk, options.size_mib << 20)
            files = imported if options.origin else userland.path
            install(
                Installation(kernel.path, ramdisk.path, disk, software.path, files),
                work / "console.log",
                lambda phase: report.progress(PHASES.get(phase, 0), len(PHASES) + 1),
            )
        except BaseException:
            disk.unlink(missing_ok=True)
            raise
        finally:
            imported.unlink(missing_ok=True)
        return disk

    return Artifact("root", f"root/{options.suite}/root.img", inputs, build, (*needs,), final=True)
