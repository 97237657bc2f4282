# SPDX-License-Identifier: GPL-2.0-or-later
"""The ramdisk and the private tools, which come from Debian 13 whatever the root image is."""

from __future__ import annotations

import itertools
import re
import stat
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from ssi.common.tools import TOOLS
from ssi.host.build import cpio
from ssi.host.build.builder import Job, list_entries, run_job, scratch_directory
from ssi.host.build.compiled import OF_RAMDISK, ONLY_USED
from ssi.host.build.digest import digest_files
from ssi.host.build.native import compile_program
from ssi.host.build.options import SUITE, Report
from ssi.host.build.overlay import COMMON_TREE, OURS, list_software
from ssi.host.build.patched import patched_artifact
from ssi.host.build.plan import Artifact
from ssi.host.build.ramdisk import PATCHED
from ssi.host.paths import TOP

RAMDISK = f"ramdisk/{SUITE}/ramdisk.zst"
ROOM = 256 << 20
UNUSED = "./usr/share/", "./var/", "./dev/"
"""Neither the ramdisk nor the tools have files from these directories."""


def _list_ours(files: Mapping[str, Path]) -> Iterator[cpio.Entry]:
    entries = {}
    for name, path in files.items():
        if path.is_symlink():
            entries[name] = cpio.make_link(name, str(path.readlink()))
        else:
            is_program = bool(path.stat().st_mode & stat.S_IXUSR)
            entries[name] = cpio.make_file(name, path.read_bytes, executable=is_program)
    yield from sorted(cpio.add_directories(entries), key=lambda entry: entry.path.split("/"))


def _place(sources: Iterable[Path]) -> dict[str, Path]:
    """Map the paths in the root file system to the corresponding files of this source tree."""
    return {f"/{OURS}/{path.relative_to(TOP)}": path for path in sources}


def list_daemons() -> tuple[Artifact, ...]:
    """Return the patched programs of the ramdisk."""
    return patched_artifact("corosync"), patched_artifact("dlm")


def place_patched(programs: Iterable[Artifact]) -> dict[str, Path]:
    """Map the paths in the root file system to the files of patched programs."""
    return {f"{PATCHED}/{program.path.name}": program.path for program in programs}


def _run_inside(
    userland: Artifact, files: Mapping[str, Path], script: str, scratch: Path, target: Path
) -> str:
    """Run a job of the builder in the userland, to which `files` are added; return its output."""
    [kernel] = userland.uses
    with tarfile.open(userland.path) as tar:
        theirs = list_entries(tar, lambda member: not member.name.startswith(UNUSED))
        job = Job(script, itertools.chain(theirs, _list_ours(files)), ROOM)
        return run_job(job, kernel.path, scratch, target)


def ramdisk_artifact(userland: Artifact) -> Artifact:
    """Return the ramdisk's artifact. It is packed in the userland, with that Python and loader."""
    maker = COMMON_TREE / OURS / "mkinitrd"
    files, daemons = [maker, *list_software()], list_daemons()
    sources = [path for product in OF_RAMDISK for path in product.sources]
    script = f"""
        attempt "packing the ramdisk" /{OURS}/{maker.relative_to(TOP)} /ramdisk.zst
        deliver /ramdisk.zst
    """

    def build(work: Path, report: Report) -> Path:
        report.step("pack the ramdisk")
        added, target = _place(files) | place_patched(daemons), work / "ramdisk.zst"
        with scratch_directory(work) as scratch:
            for product in OF_RAMDISK:
                added[f"/{product.name}"] = program = scratch / Path(product.name).name
                compile_program(product.sources, program, product.flags + ONLY_USED)
            said = _run_inside(userland, added, script, scratch, target)
        for sizes in re.findall(r"/ramdisk\.zst: (.*MiB)", said):
            report.note(f"the ramdisk has {sizes}")
        return target

    inputs = digest_files(files + sources, TOP)
    return Artifact("ramdisk", RAMDISK, inputs, build, (userland, *daemons), uses=userland.uses)


def tools_artifact(userland: Artifact) -> Artifact:
    """Return the tar with the private tools."""
    maker, criu = Path(__file__).with_name("tools.py"), patched_artifact("criu")
    script = f"""
        cd /{OURS}/src
        attempt "collecting the tools" python3 -EsBm ssi.host.build.tools
        attempt "packing the tools" tar -cf /tools.tar -C / --sort=name --mtime=@0 \\
            --owner=root:0 --group=root:0 --mode=u=rwX,go=rX .{TOOLS}
        deliver /tools.tar
    """

    def build(work: Path, report: Report) -> Path:
        report.step("collect ssi's private tools")
        with scratch_directory(work) as scratch:
            files = _place([maker, *list_software()]) | place_patched([criu])
            _run_inside(userland, files, script, scratch, work / "tools.tar")
        return work / "tools.tar"

    inputs = digest_files([maker, TOP / "src/ssi/common/tools.py"], TOP)
    return Artifact("tools", "tools/tools.tar", inputs, build, (userland, criu), uses=userland.uses)
