# SPDX-License-Identifier: GPL-2.0-or-later
"""Packs the ramdisk, the software that a node runs from RAM, from this system's files and ours.

This module runs inside the nodes' userland, where cluster_mkinitrd or `ssi build` starts it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import py_compile
import re
import shutil
import stat
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from importlib.util import cache_from_source
from pathlib import Path

from ssi.common import wire
from ssi.common.calling import call
from ssi.common.errors import BuildError, UsageError
from ssi.common.textfile import read_text
from ssi.host.build import cpio
from ssi.host.build.digest import digest_text, list_files, sum_file
from ssi.host.paths import IMAGE, TOP

MANIFEST = IMAGE / "ramdisk/manifest.toml"
TREE = IMAGE / "ramdisk/tree"
SOURCES = TOP / "src/ssi"
PACKAGES = ("node", "common")
"""Our packages in the ramdisk; the rest of `ssi` is for the host."""

OURS = "/usr/lib/ssi"
PATCHED = f"{OURS}/patched"
"""The directory of the programs that `ssi build` compiles from Debian's sources and our patches."""
COMPILED = ("notifier",)
PROGRAM_DIRECTORIES = "/usr/sbin:/usr/bin"
LIBRARY_DIRECTORIES = ("usr/lib/*-linux-gnu", "usr/lib64", "usr/lib")
MERGED = ("bin/", "sbin/", "lib/", "lib64/")
"""Directories that are links into /usr."""

LEVEL = 9
"""Higher compression levels save one percent, and take more memory than a small node may have."""
WINDOW_LOG, MIN_MATCH = 17, 7
"""Few long matches in a small window decompress faster in the kernel, for a tenth more bytes."""

BUILDER = ("__init__", "paths", "build/__init__", "build/cpio", "build/digest", "build/ramdisk")
"""The modules of `ssi.host` that are needed to make a ramdisk."""

KERNEL_VERSION = re.compile(r"\d+\.\d+(\.\d+)?[\w.+~-]*", re.ASCII)

IMPORT = """\
import importlib, sys
ours, without, *names = sys.argv[1:]
sys.path.append(ours)
sys.modules.update(dict.fromkeys(without.split(",")))  # to import one of these fails
for name in names:
    importlib.import_module(name)
print(*(path for each in sys.modules.values() if (path := getattr(each, "__file__", ""))))
"""
"""A script that imports the given modules and prints the files of all loaded modules."""


class Manifest(wire.Value):
    """The contents of manifest.toml, which lists the system's files that go into the ramdisk."""

    busybox: str
    patched: tuple[str, ...]
    programs: tuple[str, ...]
    libraries: tuple[str, ...]
    directories: tuple[str, ...]
    links: Mapping[str, str]
    modules: tuple[str, ...]
    without: frozenset[str]
    optional: tuple[str, ...] = ()

    @classmethod
    def from_toml(cls, text: str) -> Manifest:
        """Read manifest.toml."""
        table = tomllib.loads(text)
        table.update(table.pop("python"))
        if unknown := table.keys() - {field.name for field in dataclasses.fields(cls)}:
            raise UsageError(f"manifest.toml: unknown key {min(unknown)}")
        return wire.load(cls, table)


def check_kernel_version(text: str) -> str:
    """Return `text` if it has the format of `uname -r`, else raise UsageError."""
    if not KERNEL_VERSION.fullmatch(text):
        raise UsageError(f"{text!r} is not a kernel version", hint="`uname -r` shows a version")
    return text


def real_place(path: str) -> str:
    """Return where `path` really is, as /bin and the like are links into /usr."""
    relative = path.lstrip("/")
    return f"/usr/{relative}" if relative.startswith(MERGED) else f"/{relative}"


def own_sources() -> Iterator[Path]:
    """Yield the Python files of ours that are in a ramdisk."""
    yield SOURCES / "__init__.py"
    for package in PACKAGES:
        yield from (path for path in list_files(SOURCES / package) if path.suffix == ".py")


class RamdiskBuilder:
    """Collects the ramdisk's entries; the first entry for a path wins."""

    def __init__(self, manifest: Manifest) -> None:
        self._manifest = manifest
        self._entries: dict[str, cpio.Entry] = {}
        self._elf: list[Path] = []

    def _add(self, entry: cpio.Entry) -> None:
        path = real_place(entry.path)
        self._entries.setdefault(path, dataclasses.replace(entry, path=path))

    def _add_elf(self, path: Path, target: str = "") -> None:
        """Add a program or library; the libraries that it needs are added later."""
        self._add(cpio.make_file(target or os.fspath(path), path.read_bytes, executable=True))
        self._elf.append(path)

    def collect(self, kernel: str | None) -> list[cpio.Entry]:
        """Return all entries."""
        self._add_release(kernel)
        self._add_own_tree()
        self._add_programs()
        self._add_python()
        for name in COMPILED:
            self._add_elf(Path(OURS, name))
        self._add_libraries()
        self._add_frame()
        return cpio.add_directories(self._entries)

    def _add_release(self, kernel: str | None) -> None:
        release = Path("/etc/os-release")
        lines = release.read_text().splitlines() if release.exists() else []
        system = next((line for line in lines if line.startswith("PRETTY_NAME=")), "")
        text = f"{system}\n" + (f'KERNEL="{kernel}"\n' if kernel else "")
        self._add(cpio.make_file("/etc/ssi-release", text.encode))
        version = digest_text("".join(map(sum_file, own_sources())))[:12]
        self._add(cpio.make_file("/etc/ssi-version", version.encode))

    def _add_own_tree(self) -> None:
        for path in list_files(TREE):
            target = "/" + os.fspath(path.relative_to(TREE))
            if path.is_symlink():
                self._add(cpio.make_link(target, os.fspath(path.readlink())))
            else:
                executable = bool(path.stat().st_mode & stat.S_IXUSR)
                self._add(cpio.make_file(target, path.read_bytes, executable=executable))

    def _add_programs(self) -> None:
        for name in self._manifest.patched:
            self._add_elf(Path(PATCHED, name), f"/usr/sbin/{name}")
        for name in self._manifest.programs:
            self._add_elf(find_program(name))
        for name in self._manifest.optional:
            with contextlib.suppress(BuildError):
                self._add_elf(find_program(name))
        busybox = find_program(self._manifest.busybox)
        self._add_elf(busybox, "/usr/bin/busybox")
        taken = {Path(name).name for name in self._manifest.programs}
        for applet in call(str(busybox), "--list-full").split():
            # "linuxrc" is what the kernel runs on an old kind of ramdisk.
            if "/" in applet and Path(applet).name not in taken:
                self._add(cpio.make_link(f"/{applet}", "/usr/bin/busybox"))

    def _add_python(self) -> None:
        program = Path(sys.executable).resolve()
        self._add_elf(program)
        self._add(cpio.make_link("/usr/bin/python3", program.name))
        for path in self._list_modules():
            if path.suffix == ".so":
                self._add_elf(path)
            elif not path.is_relative_to(SOURCES):
                self._add_bytecode(path, f"{path}", f"{path}c")
        # Our modules come with their source, so that a traceback shows lines.
        for path in own_sources():
            target = f"{OURS}/{path.relative_to(SOURCES.parent)}"
            self._add(cpio.make_file(target, path.read_bytes))
            self._add_bytecode(path, target, cache_from_source(target))

    def _list_modules(self) -> list[Path]:
        """Return the files of all modules that the node's programs import."""
        ours = (path.relative_to(SOURCES.parent).with_suffix("") for path in own_sources())
        names = [".".join(path.parts).removesuffix(".__init__") for path in ours]
        python = sys.executable, "-ISB", "-Wignore", "-Xfrozen_modules=off", "-c", IMPORT
        without = ",".join(self._manifest.without)
        files = call(*python, str(SOURCES.parent), without, *self._manifest.modules, *names)
        return [Path(path) for path in files.split()]

    def _add_bytecode(self, source: Path, shown: str, target: str) -> None:
        with tempfile.NamedTemporaryFile() as file:
            py_compile.compile(
                os.fspath(source),
                file.name,
                shown,
                doraise=True,
                # Nothing changes in a ramdisk, so Python need not check the source or its mtime.
                invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH,
            )
            self._add(cpio.make_file(target, partial(bytes, Path(file.name).read_bytes())))

    def _add_libraries(self) -> None:
        for pattern in self._manifest.libraries:
            found = [
                path for top in LIBRARY_DIRECTORIES for path in Path("/").glob(f"{top}/{pattern}")
            ]
            if not found:
                raise BuildError(f"the distribution has no library {pattern}")
            for path in found:
                # Programs load the link libx.so.5, not its target libx.so.5.0.0.
                if path.name.count(".") <= 2:
                    self._add_elf(path)
        for path in list_libraries(self._elf):
            self._add_elf(path)

    def _add_frame(self) -> None:
        for path, goal in self._manifest.links.items():
            self._add(cpio.make_link(path, goal))
        for path in self._manifest.directories:
            self._add(cpio.make_directory(path, 0o1777 if path == "/tmp" else 0o755))
        # The kernel opens /dev/console before any program can create the device.
        self._add(cpio.make_character_device("/dev/console", 5, 1))
        self._add(cpio.make_character_device("/dev/null", 1, 3, 0o666))


def find_program(name: str) -> Path:
    """Return a program of this system, or raise BuildError."""
    found = shutil.which(name, path=PROGRAM_DIRECTORIES)
    if not found:
        raise BuildError(f"the distribution has no program {name}, which the ramdisk needs")
    return Path(found)


def list_libraries(files: Iterable[Path]) -> list[Path]:
    """Return the libraries, and the loader, that programs and libraries need."""
    # ldd's exit status is useless: ldd fails for a static program.
    done = subprocess.run(["ldd", *files], capture_output=True, text=True, check=False)
    if missing := re.findall(r"(\S+) => not found", done.stdout):
        raise BuildError(f"the distribution has no library {missing[0]}")
    return [Path(path) for path in re.findall(r"\s(/\S+) \(0x", done.stdout)]


def make_ramdisk_of_this_system(target: Path, kernel: str | None) -> int:
    """Make a ramdisk from the files of the running system; return the size before compression.

    The ramdisk records the version `kernel`, if given.
    """
    import zstandard  # noqa: PLC0415 - a user's pytest loads this module, and may lack the library

    if kernel is not None:
        check_kernel_version(kernel)
    builder = RamdiskBuilder(Manifest.from_toml(read_text(MANIFEST)))
    parameters = zstandard.ZstdCompressionParameters.from_level(
        LEVEL, window_log=WINDOW_LOG, min_match=MIN_MATCH
    )
    packer = zstandard.ZstdCompressor(compression_params=parameters)
    with target.open("wb") as file, packer.stream_writer(file) as sink:
        return cpio.write_archive(builder.collect(kernel), sink)
