# SPDX-License-Identifier: GPL-2.0-or-later
"""Write the built images and their sources for SSI_IMAGES: `export_images.py DIRECTORY`.

With --strict after the directory, a missing source is an error. The directory keeps the files of
other commits, so one directory can serve many.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Collection, Iterable
from pathlib import Path

import zstandard
from tools.components import Component, Contents

from ssi.cli.build import building
from ssi.common.errors import BuildError, SsiError
from ssi.host.build.apt import Apt
from ssi.host.build.artifacts import list_own
from ssi.host.build.command import Command, run
from ssi.host.build.digest import list_files, sum_file
from ssi.host.build.kernel import find_source
from ssi.host.build.mirrors import find_mirror, find_security
from ssi.host.build.options import Report
from ssi.host.build.patched import copy_sources, sources_artifact
from ssi.host.build.plan import Artifact, ensure, explain_stale, make_work_dir, staged
from ssi.host.build.shipped import PACKAGE
from ssi.host.build.supplied import SUMS, SYMBOLS, name_image
from ssi.host.nodes.backtrace import name_symbols
from ssi.host.paths import TOP

OURS = (
    "COPYING",
    "LICENSES",
    "Makefile",
    "README.md",
    "pyproject.toml",
    "bin",
    "examples",
    "image",
    "native",
    "src",
    "tools",
)
"""The files that build the images."""

REBUILD = "upgrade this host's packages, and run `ssi build all --force`"


def compress(source: Path, target: Path) -> None:
    """Write `source` as a zstd file."""
    with staged(target) as partial, source.open("rb") as old, partial.open("wb") as new:
        zstandard.ZstdCompressor(9, threads=-1).copy_stream(old, new)


def copy_debians(
    suite: str, packages: Iterable[Component], target: Path, report: Report
) -> list[str]:
    """Copy source packages, which the cache keeps; return those that are unavailable."""
    work, missing = make_work_dir(f"downloads/{suite}-sources"), []
    apt = Apt(work / "apt", find_mirror(), find_security())
    try:
        apt.update([suite, f"{suite}-updates", f"{suite}-security"], report, "deb-src")
    except BuildError as error:
        report.note(str(error))
    for name, version in ((one.name, one.version) for one in packages):
        try:
            if not (directory := work / f"{name}_{version}").exists():
                with staged(directory) as partial:
                    partial.mkdir()
                    apt.download_source(name, version, partial)
        except BuildError:
            missing.append(f"{name} {version}")
        else:
            shutil.copytree(directory, target, dirs_exist_ok=True)
    return missing


def copy_linux(kernel: Artifact, target: Path, report: Report) -> None:
    """Copy the sources from which the kernel was built."""
    source = find_source(kernel.path, report)
    name = name_image(kernel).removesuffix(".zst")
    if source.is_dir():
        run(Command(["tar", "-czf", target / f"{name}.tar.gz", "--exclude-vcs", "."], source))
    else:
        shutil.copy(
            source, target / (source.name if source.suffix == ".deb" else f"{name}-{source.name}")
        )


def copy_ours(target: Path) -> None:
    """Write a tar with our own sources, named by its checksum."""
    same = "--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--exclude=__pycache__"
    run(Command(["tar", "-czf", tar := target / "ssi.partial", *same, *OURS], TOP))
    tar.rename(target / f"ssi-{sum_file(tar)[:16]}.tar.gz")


def write_sources(target: Path, components: Collection[Component], report: Report) -> list[str]:
    """Write the sources of all that the images and the packages contain; return the missing."""
    report.step("collect the images' sources")
    target.mkdir(exist_ok=True)
    copy_ours(target)
    copy_linux(list_own()[0], target, report)
    copy_sources(ensure(sources_artifact(), report), target)
    missing = []
    for suite in sorted({one.suite for one in components}):
        unchanged = (one for one in components if one.suite == suite and not one.is_patched)
        missing += copy_debians(suite, unchanged, target, report)
    return missing


def write_images(target: Path) -> None:
    """Write the kernel with its symbols, the ramdisk and our software."""
    for artifact in list_own():
        if reason := explain_stale(artifact):
            raise BuildError(f"{artifact.name}: {reason}: run `ssi build all`")
        if PACKAGE in artifact.inputs:  # the versions of its Debian packages are unknown
            raise BuildError(
                f"another host has built {artifact.path}: delete it, and unset SSI_IMAGES"
            )
        compress(artifact.path, target / name_image(artifact))
        if (symbols := name_symbols(artifact.path)).exists():
            compress(symbols, target / name_image(artifact, SYMBOLS))


def main(target: Path, *, is_strict: bool) -> None:
    """Fill the directory `target`."""
    os.umask(0o022)
    target.mkdir(parents=True, exist_ok=True)
    with building() as report:
        write_images(target)
        contents = Contents(report)
        contents.write_licences(target / "licences")
        if missing := ", ".join(write_sources(target / "sources", contents.components, report)):
            if is_strict:
                raise BuildError(f"the mirror lacks these sources: {missing}; {REBUILD}")
            report.note(f"warning: add these sources before you publish {target}: {missing}")
    files = (path for path in list_files(target) if path.name != SUMS)
    sums = "".join(f"{sum_file(path)}  {path.relative_to(target)}\n" for path in files)
    (target / SUMS).write_text(sums)
    print(target)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]).absolute(), is_strict="--strict" in sys.argv)
    except SsiError as failure:
        sys.exit(str(failure))
