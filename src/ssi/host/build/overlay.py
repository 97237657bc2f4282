# SPDX-License-Identifier: GPL-2.0-or-later
"""Packs our own files for the root file system: the recipe's tree, our programs and our Python."""

from __future__ import annotations

import io
import os
import stat
import sys
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from ssi.common.addresses import NAME_SERVER, node_address, node_name
from ssi.common.hostmessages import PROTOCOL_VERSION
from ssi.common.nodes import MAX_NODE
from ssi.common.tools import VERSION_FILE
from ssi.host.build import compiled
from ssi.host.build.command import Command, run
from ssi.host.build.digest import list_files
from ssi.host.build.ramdisk import BUILDER, own_sources
from ssi.host.build.recipe import Recipe
from ssi.host.paths import IMAGE, NATIVE, TOP

OURS = "usr/lib/ssi"
COMMON_TREE = IMAGE / "rootfs/tree"


def render_hosts() -> str:
    """Return /etc/hosts: the nodes resolve each other's names without a name server."""
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost"]
    lines += [f"{node_address(node)} {node_name(node)}" for node in range(1, MAX_NODE + 1)]
    return "\n".join(lines) + "\n"


def generated_files() -> dict[str, str]:
    """Return the files that are not in any tree."""
    return {
        "etc/hosts": render_hosts(),
        "etc/resolv.conf": f"nameserver {NAME_SERVER}\noptions timeout:2 attempts:2\n",
        VERSION_FILE.lstrip("/"): f"{PROTOCOL_VERSION}\n",
        **compiled.GENERATED,
    }


def list_overlay(recipe: Recipe) -> Iterator[tuple[Path, str]]:
    """Yield the files to copy and their installed paths; of two with one path, the later wins."""
    for top in (COMMON_TREE, recipe.tree):
        for path in list_files(top):
            yield path, os.fspath(path.relative_to(top))
    packages = "longjob", "monitor", "top"
    programs = (path for name in packages for path in list_files(TOP / "src/ssi" / name))
    for path in (*list_software(), *programs):
        yield path, f"{OURS}/{path.relative_to(TOP)}"


def list_software() -> list[Path]:
    """Return our Python files: the ramdisk's builder, the ramdisk's contents, and `ssi.api`."""
    ssi = TOP / "src/ssi"
    builder = [ssi / "host" / f"{name}.py" for name in BUILDER]
    return sorted([*builder, *own_sources(), ssi / "api.py", *list_files(IMAGE / "ramdisk")])


def _directories(names: Iterable[str]) -> list[str]:
    """Return the directories of ours that no package makes, parents first."""
    ours = {
        os.fspath(parent)
        for name in names
        if name.startswith(f"{OURS}/")
        for parent in Path(name).parents
        if len(parent.parts) >= len(Path(OURS).parts)
    }
    return sorted({*ours, *compiled.DIRECTORIES})


def _add(
    tar: tarfile.TarFile, name: str, kind: bytes, mode: int, data: bytes = b"", goal: str = ""
) -> None:
    member = tarfile.TarInfo(f"./{name}")
    member.type, member.mode, member.size, member.linkname = kind, mode, len(data), goal
    member.uname = member.gname = "root"
    tar.addfile(member, io.BytesIO(data))


def _add_copy(tar: tarfile.TarFile, name: str, path: Path) -> None:
    if path.is_symlink():
        _add(tar, name, tarfile.SYMTYPE, 0o777, goal=os.fspath(path.readlink()))
        return
    mode = 0o755 if path.stat().st_mode & stat.S_IXUSR else 0o644
    _add(tar, name, tarfile.REGTYPE, compiled.MODES.get(name, mode), path.read_bytes())


def _make_pages(directory: Path) -> dict[str, Path]:
    """Return the manual pages by installed path. Only a child process imports the nodes' code."""
    argv = [sys.executable, "-P", "-m", "ssi.manual.node", str(NATIVE / "libssi/ssi.h")]
    run(Command([*argv, directory / "usr/share/man"], env={"PYTHONPATH": str(TOP / "src")}))
    return {str(path.relative_to(directory)): path for path in list_files(directory)}


def write_overlay(recipe: Recipe, tools: Path, more: Mapping[str, Path], target: Path) -> None:
    """Write the tar with our own files, the tar `tools` and the files `more`, reproducibly."""
    files = {name: path for path, name in list_overlay(recipe)}
    files |= {name.lstrip("/"): path for name, path in more.items()}
    with (
        tempfile.TemporaryDirectory(prefix="ssi-root-") as directory,
        tarfile.open(target, "w", format=tarfile.PAX_FORMAT) as tar,
    ):
        files |= _make_pages(Path(directory) / "pages")
        files = compiled.compile_products(Path(directory)) | files
        generated = generated_files()
        for name in _directories(files):
            _add(tar, name, tarfile.DIRTYPE, 0o755)
        for name in sorted(files.keys() - generated.keys()):
            _add_copy(tar, name, files[name])
        for name, goal in compiled.LINKS.items():
            _add(tar, name, tarfile.SYMTYPE, 0o777, goal=goal)
        with tarfile.open(tools) as source:
            for member in source:
                tar.addfile(member, source.extractfile(member) if member.isreg() else None)
        for name, text in generated.items():
            _add(tar, name, tarfile.REGTYPE, 0o644, text.encode())
