# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the patched programs: corosync, dlm_controld and CRIU from Debian's source packages.

The host's gcc compiles them against a sysroot, a directory with Debian 13's headers and libraries.
"""

from __future__ import annotations

import json
import os
import shutil
import tarfile
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

from ssi.common.errors import BuildError, UsageError
from ssi.common.textfile import read_text
from ssi.common.wire import Value
from ssi.host.build import debsource
from ssi.host.build.apt import Apt
from ssi.host.build.command import Command, require_tools, run, system_path
from ssi.host.build.deb import merge_deb, unpack_tar
from ssi.host.build.digest import digest_files
from ssi.host.build.mirrors import find_mirror, find_security
from ssi.host.build.options import SUITE, Report
from ssi.host.build.patches import apply_patch, read_patches
from ssi.host.build.plan import Artifact, locked, make_work_dir, remove
from ssi.host.build.source import update_tree
from ssi.host.paths import IMAGE, TOP

PROGRAMS = IMAGE / "programs"
NAMES = ("corosync", "dlm", "criu")
"""The names of Debian's source packages, and of our directories in PROGRAMS."""

SUITES = (SUITE, f"{SUITE}-updates", f"{SUITE}-security")
C_LIBRARY = ("libc6", "libc6-dev", "libgcc-s1", "linux-libc-dev")
TOOLS = ("make", "gcc", "ld", "ar", "strip", "patch")

HEADERS_IN_TREE = "ssi-headers"
INHERITED = ("HOME", "TMPDIR")
"""A build script gets no other variables of the user: makefiles obey too many."""

HINT = (
    "update SSI, or set SSI_IMAGES to prebuilt images; docs/internals/programs.md describes how "
    "to adapt the patches"
)


class Program(Value):
    """A directory in PROGRAMS, and the settings of its program.toml."""

    directory: Path
    version: str
    """The upstream version for which the patches are written."""
    executable: str
    packages: tuple[str, ...]
    headers: Mapping[str, str]
    """Our headers that the patches include, by the name in `#include`."""

    @property
    def name(self) -> str:
        """The name of Debian's source package."""
        return self.directory.name

    @property
    def patches(self) -> Path:
        """The directory of our series."""
        return self.directory / "patches"

    @property
    def scripts(self) -> tuple[Path, Path]:
        """The build script, and the file that it sources."""
        return self.directory / "build", self.directory.with_name("environment.sh")


def read_program(name: str) -> Program:
    """Return the program `name` of NAMES; raises UsageError."""
    path = PROGRAMS / name / "program.toml"
    try:
        table = {"headers": {}, **tomllib.loads(read_text(path))}
        return Program(path.parent, **{**table, "packages": tuple(table["packages"])})
    except KeyError as error:
        raise UsageError(f"{path}: the key {error} is missing") from error
    except (TypeError, tomllib.TOMLDecodeError) as error:
        raise UsageError(f"{path}: {error}") from error


def download_sources(names: Sequence[str], report: Report) -> list[Path]:
    """Return the files of the newest source packages.

    The cache keeps earlier versions, because a rebase of our series starts from one.
    """
    downloads = make_work_dir(f"downloads/{SUITE}-sources")
    apt = Apt(downloads / "apt", find_mirror(), find_security())
    with locked(f"downloads/{SUITE}-sources", report):
        apt.update(SUITES, report, "deb-src")
        return [
            file for name in names for file in apt.download_newest_source(name, downloads / name)
        ]


def _download_packages(names: Sequence[str], report: Report) -> list[Path]:
    """Return binary packages. The userland has the same package lists, so the versions agree."""
    downloads = make_work_dir("downloads/sysroot")
    apt = Apt(make_work_dir(f"downloads/{SUITE}"), find_mirror(), find_security())
    with locked(f"downloads/{SUITE}", report):
        apt.update(SUITES, report)
        debs = apt.download_newest(names, downloads)
    for outdated in {*downloads.glob("*.deb")} - {*debs}:
        outdated.unlink()
    return debs


def _make_uniform(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Make the archive depend only on the contents of its files."""
    uniform = tarfile.TarInfo(member.name)
    uniform.size = member.size
    return uniform


def sources_artifact() -> Artifact:
    """Return the tar of Debian's newest source packages, and of the packages of the sysroot.

    The programs become stale only if this file's contents change.
    """
    programs = map(read_program, NAMES)
    packages = sorted({*C_LIBRARY, *(name for one in programs for name in one.packages)})

    def build(work: Path, report: Report) -> Path:
        report.step(f"download the sources of {', '.join(NAMES)}")
        with tarfile.open(work / "sources.tar", "w") as tar:
            for file in download_sources(NAMES, report):
                tar.add(file, f"source/{file.name}", filter=_make_uniform)
            for deb in _download_packages(packages, report):
                tar.add(deb, f"binary/{deb.name}", filter=_make_uniform)
        return work / "sources.tar"

    inputs = {"suite": SUITE, "programs": " ".join(NAMES), "packages": " ".join(packages)}
    return Artifact("sources of the patched programs", "programs/sources.tar", inputs, build)


def list_versions(sources: Path) -> list[str]:
    """Return the name and version of each source package in the tar `sources`."""
    with tarfile.open(sources) as tar:
        paths = map(Path, tar.getnames())
    return [path.stem.replace("_", " ") for path in paths if path.suffix == ".dsc"]


def copy_sources(sources: Path, target: Path) -> None:
    """Copy the files of the source packages from the tar `sources` to the directory `target`."""
    with tarfile.open(sources) as tar:
        for member in tar:
            if member.name.startswith("source/") and (file := tar.extractfile(member)):
                (target / Path(member.name).name).write_bytes(file.read())


def _has_key(directory: Path, key: str) -> bool:
    """Return whether `directory` was completed from the inputs `key`; remove it otherwise."""
    mark = directory.with_suffix(".key")
    if directory.exists() and mark.exists() and mark.read_text() == key:
        return True
    remove(mark)
    remove(directory)
    return False


def _unpack_sources(sources: Artifact) -> Path:
    """Return a directory with the files of `sources`, and with the sysroot."""
    unpacked, key = make_work_dir("programs") / "unpacked", sources.contents()
    if not _has_key(unpacked, key):
        unpack_tar(sources.path, unpacked)
        for deb in sorted(unpacked.glob("binary/*.deb")):
            merge_deb(deb, unpacked / "sysroot", skip="./usr/share/")
        for name in "lib", "lib64":  # the linker script libc.so has these paths
            (unpacked / "sysroot" / name).symlink_to(f"usr/{name}")
        unpacked.with_suffix(".key").write_text(key)
    return unpacked


def _patch(program: Program, dsc: Path, tree: Path) -> None:
    """Make `tree` the source package `dsc` with Debian's patches, our series and our headers."""
    version = debsource.read_version(dsc)
    if debsource.strip_revision(version) != program.version:
        raise BuildError(
            f"Debian has {program.name} {version}, but SSI's patches are for {program.version}",
            hint=HINT,
        )
    debsource.unpack_source_package(dsc, tree)
    for patch in read_patches(directory=program.patches):
        try:
            apply_patch(patch, tree, f"{program.name} {version}")
        except BuildError as error:
            raise BuildError(str(error), hint=HINT) from error
    for name, path in program.headers.items():
        (tree / HEADERS_IN_TREE / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(TOP / path, tree / HEADERS_IN_TREE / name)


def _run_script(program: Program, tree: Path, sysroot: Path) -> None:
    # One CPU is left to the installation of the userland, which runs meanwhile.
    jobs = max(1, len(os.sched_getaffinity(0)) - 1)
    variables = {
        **{name: os.environ[name] for name in INHERITED if name in os.environ},
        "PATH": system_path(),
        "SYSROOT": sysroot,
        "CPATH": tree / HEADERS_IN_TREE,
        "MAKEFLAGS": f"-j{jobs}",
    }
    words = (f"{name}={value}" for name, value in variables.items())
    log = tree.with_name("build.log")
    try:
        run(Command(["env", "-i", *words, "sh", program.scripts[0]], cwd=tree, log=log))
    except BuildError as error:
        said = str(error).replace("env", f"the build of {program.name}", 1)
        raise type(error)(said, hint=error.hint) from error


def _compile(program: Program, sources: Artifact, work: Path, report: Report) -> Path:
    """Return the stripped program. After a change of the series, make reuses the object files."""
    unpacked = _unpack_sources(sources)
    [dsc] = unpacked.glob(f"source/{program.name}_*.dsc")
    report.step(f"patch and compile {program.name} {debsource.read_version(dsc)}")
    tree, fresh, target = work / "tree", work / "fresh", work / "stripped"
    key = json.dumps([sources.contents(), digest_files(program.scripts, PROGRAMS)])
    remove(fresh)
    _patch(program, dsc, fresh)
    if _has_key(tree, key):
        tree.with_suffix(".key").unlink()  # an interrupted compiler may leave damaged files
    update_tree(tree, fresh)
    remove(fresh)
    _run_script(program, tree, unpacked / "sysroot")
    tree.with_suffix(".key").write_text(key)
    run(Command(["strip", "-o", target, tree / program.executable]))
    return target


def patched_artifact(name: str) -> Artifact:
    """Return the executable of the program `name` of NAMES."""
    program, sources = read_program(name), sources_artifact()

    def build(work: Path, report: Report) -> Path:
        require_tools(*TOOLS)
        with locked("programs/unpacked", report):
            return _compile(program, sources, work, report)

    ours = Path(__file__), Path(debsource.__file__)
    headers = (TOP / path for path in program.headers.values())
    inputs = {
        **digest_files([program.directory, *program.scripts], PROGRAMS),
        **digest_files([*headers, *ours], TOP),
    }
    executable = Path(program.executable).name
    return Artifact(f"patched {executable}", f"programs/{executable}", inputs, build, (sources,))
