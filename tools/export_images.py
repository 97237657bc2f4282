# SPDX-License-Identifier: GPL-2.0-or-later
"""Write the built images and their sources for SSI_IMAGES: `export_images.py DIRECTORY`.

The directory keeps the files of other commits, so one directory can serve many.
"""

from __future__ import annotations

import io
import os
import platform
import shutil
import sys
import tarfile
from collections.abc import Iterable
from pathlib import Path

import zstandard

from ssi.cli.build import building
from ssi.common.errors import BuildError, SsiError
from ssi.host.build import virtiofsd
from ssi.host.build.apt import Apt
from ssi.host.build.artifacts import list_own, plan_userland
from ssi.host.build.bundles import APT
from ssi.host.build.command import Command, find_tool, run
from ssi.host.build.cpio import read_archive
from ssi.host.build.digest import list_files, sum_file
from ssi.host.build.ext4 import MKE2FS
from ssi.host.build.kernel import find_source
from ssi.host.build.mirrors import find_mirror, find_security, parse_stanza
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.patched import copy_sources, sources_artifact
from ssi.host.build.plan import Artifact, ensure, explain_stale, locked, make_work_dir, staged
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

ZIPPED = ("python3-urwid", "python3-wcwidth", "python3-typing-extensions")
"""The private tools have these packages inside an archive."""

OF_HOST = ("libc6-dev", "libslirp0", "libglib2.0-0*", "libpcre2-8-0")
"""The host's packages whose code is in our static programs, or ships with the wheel's uplink."""
MUSL = "musl-dev"

SourcePackage = tuple[str, str]


def compress(source: Path, target: Path) -> None:
    """Write `source` as a zstd file."""
    with staged(target) as partial, source.open("rb") as old, partial.open("wb") as new:
        zstandard.ZstdCompressor(9, threads=-1).copy_stream(old, new)


def list_programs(ramdisk: Path, software: Path) -> set[str]:
    """Return the names of the programs and libraries in both images."""
    cpio = zstandard.ZstdDecompressor().stream_reader(io.BytesIO(ramdisk.read_bytes())).read()
    paths = [one.path for one in read_archive(cpio) if one.read().startswith((b"\x7fELF", b"#!"))]
    with tarfile.open(software) as tar:
        paths += [one.name for one in tar if one.isreg() and "/ssi/tools/" in one.name]
    return {Path(path).name for path in paths}


def name_source(stanza: str) -> SourcePackage:
    """Return the source of a package in dpkg's status."""
    fields = parse_stanza(stanza)
    name, _, version = fields.get("source", fields["package"]).partition(" ")
    return name, version.strip("()") or fields["version"]


def list_owners(userland: Path, programs: set[str]) -> set[SourcePackage]:
    """Return the sources of the userland's packages that have one of `programs`."""
    owners, status = set(ZIPPED), ""
    with tarfile.open(userland) as tar:
        for member in tar:
            path = Path(member.name)
            if not path.is_relative_to("var/lib/dpkg") or not (file := tar.extractfile(member)):
                continue
            if path.name == "status":
                status = file.read().decode()
            elif path.suffix == ".list":
                lines = file.read().decode().splitlines()
                code = (
                    one for one in lines if one.startswith(("/usr/bin", "/usr/sbin", "/usr/lib"))
                )
                if any(Path(one).name in programs for one in code):
                    owners.add(path.stem.partition(":")[0])
    stanzas = status.strip().split("\n\n")
    return {name_source(one) for one in stanzas if parse_stanza(one)["package"] in owners}


def list_bundled(report: Report) -> set[SourcePackage]:
    """Return the sources of the programs that the wheel ships for the host."""
    names = {name for bundle in (APT, MKE2FS, virtiofsd.BUNDLE) for name in bundle.files}
    apt = Apt(make_work_dir("downloads/bundles") / "apt", find_mirror(), find_security())
    with locked("downloads/bundles", report):
        apt.update([SUITE, f"{SUITE}-security"], report)
        return {name_source(apt.describe(name)) for name in names}


def list_installed(patterns: Iterable[str]) -> set[SourcePackage]:
    """Return the sources of packages on this host."""
    fields = "--showformat=${db:Status-Status} ${source:Package} ${source:Version}\\n"
    lines = run(Command(["dpkg-query", "--show", fields, *patterns])).splitlines()
    return {(row[1], row[2]) for row in map(str.split, lines) if row[0] == "installed"}


def copy_debians(
    suite: str, packages: Iterable[SourcePackage], target: Path, report: Report
) -> list[str]:
    """Copy source packages, which the cache keeps; return those that are unavailable."""
    work, missing = make_work_dir(f"downloads/{suite}-sources"), []
    apt = Apt(work / "apt", find_mirror(), find_security())
    try:
        apt.update([suite, f"{suite}-updates", f"{suite}-security"], report, "deb-src")
    except BuildError as error:
        report.note(str(error))
    for name, version in sorted(packages):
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


def write_sources(target: Path, report: Report) -> None:
    """Write the sources of everything that the images and the wheel contain."""
    kernel, ramdisk, software = list_own()
    userland = ensure(plan_userland(BuildOptions()), report)
    report.step("collect the images' sources")
    target.mkdir(exist_ok=True)
    copy_ours(target)
    copy_linux(kernel, target, report)
    copy_sources(ensure(sources_artifact(), report), target)
    owners = list_owners(userland, list_programs(ramdisk.path, software.path))
    missing = copy_debians(SUITE, owners | list_bundled(report), target, report)
    linked = list_installed([*OF_HOST, MUSL] if find_tool("musl-gcc") else OF_HOST)
    suite = platform.freedesktop_os_release().get("VERSION_CODENAME", SUITE)
    missing += copy_debians(suite, linked, target, report)
    if missing:
        report.note(f"warning: add these sources before you publish {target}: {', '.join(missing)}")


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


def main(target: Path) -> None:
    """Fill the directory `target`."""
    os.umask(0o022)
    target.mkdir(parents=True, exist_ok=True)
    with building() as report:
        write_images(target)
        write_sources(target / "sources", report)
    files = (path for path in list_files(target) if path.name != SUMS)
    sums = "".join(f"{sum_file(path)}  {path.relative_to(target)}\n" for path in files)
    (target / SUMS).write_text(sums)
    print(target)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]).absolute())
    except SsiError as failure:
        sys.exit(str(failure))
