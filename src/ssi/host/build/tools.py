# SPDX-License-Identifier: GPL-2.0-or-later
"""Collects the private tools: copies of programs in TOOLS that work in any root file system.

`ssi build` runs this module in Debian 13's userland, from which it copies the programs.
"""

from __future__ import annotations

import importlib
import py_compile
import shutil
import sysconfig
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

from ssi.common.calling import call
from ssi.common.tools import TOOLS
from ssi.host.build.ramdisk import PATCHED, find_program, list_libraries

BIN, LIB = Path(TOOLS, "bin"), Path(TOOLS, "lib")
USUAL_LOADER, LOADER = Path("/lib64/ld-linux-x86-64.so.2"), Path(TOOLS, "ld.so")
"""Our loader's path can overwrite the usual one in place. patchelf 0.18 breaks Python with a longer
path."""

PROGRAMS = (
    "busybox",
    "python3",
    "systemctl",
    "systemd-sysusers",
    "systemd-tmpfiles",
    # busybox lacks these, or options of them that ssi uses.
    "agetty",
    "cp",
    "env",
    "findfs",
    "getent",
    "kill",
    "logger",
    "mktemp",
    "mount",
    "nproc",
    "pgrep",
    "pkill",
    "ps",
    "realpath",
    "setsid",
    "swapon",
    "timeout",
    "umount",
    "unshare",
)
APPLETS = (
    "awk",
    "basename",
    "cat",
    "chgrp",
    "chmod",
    "chown",
    "cut",
    "date",
    "dd",
    "df",
    "dirname",
    "du",
    "echo",
    "false",
    "find",
    "fstrim",
    "grep",
    "gzip",
    "head",
    "hostname",
    "id",
    "install",
    "less",
    "ln",
    "login",
    "ls",
    "mkdir",
    "mkfifo",
    "mkpasswd",
    "mv",
    "printf",
    "readlink",
    "rm",
    "rmdir",
    "sed",
    "seq",
    "sh",
    "sleep",
    "sort",
    "stat",
    "stty",
    "su",
    "sync",
    "tail",
    "tar",
    "tee",
    "test",
    "top",
    "touch",
    "tr",
    "true",
    "tty",
    "uname",
    "vi",
    "wc",
    "xargs",
)
"""The busybox applets that get a link. ssi's scripts need them, or adapt-root offers them."""

LIBRARIES = ("libgcc_s.so.1", "libnss_compat.so.2", "libseccomp.so.2")
"""Libraries that are loaded with dlopen(), so that ldd does not list them."""

PACKAGES = ("typing_extensions", "urwid", "wcwidth")
EXTENSIONS = ("_asyncio", "_contextvars", "_ctypes", "_json", "_queue", "resource", "termios")
UNUSED = frozenset(
    {
        "_pyrepl",
        "curses",
        "dbm",
        "doctest.py",
        "multiprocessing",
        "pdb.py",
        "pydoc.py",
        "pydoc_data",
        "sitecustomize.py",
        "sqlite3",
        "test",
        "tests",
        "turtle.py",
        "unittest",
        "venv",
        "wsgiref",
        "xml",
        "xmlrpc",
    }
)


def _copy_program(source: Path) -> None:
    target, usual = BIN / source.name, bytes(USUAL_LOADER)
    target.write_bytes(
        source.read_bytes().replace(usual, bytes(LOADER).ljust(len(usual), b"\0"), 1)
    )
    target.chmod(0o755)
    # RPATH wins over a user's LD_LIBRARY_PATH.
    call("patchelf", "--force-rpath", "--set-rpath", str(LIB), str(target))


def _copy_library(source: Path) -> None:
    if source.name == USUAL_LOADER.name:
        # The libraries in the root file system's ld.so.preload are made for another C library.
        LOADER.write_bytes(source.read_bytes().replace(b"/ld.so.preload", b"/ldssi.preload"))
        LOADER.chmod(0o755)
        return
    target = str(shutil.copyfile(source, LIB / source.name))
    if {*call("patchelf", "--print-needed", target).split()} - {"libc.so.6", USUAL_LOADER.name}:
        call("patchelf", "--force-rpath", "--set-rpath", str(LIB), target)


def _find_modules(names: tuple[str, ...]) -> list[Path]:
    """Return the files of modules, except of built-in ones."""
    modules = map(importlib.import_module, names)
    return [Path(file) for one in modules if (file := getattr(one, "__file__", ""))]


def _list_sources() -> Iterator[tuple[Path, Path]]:
    """Yield Python's files, each with its name in the archive."""
    library = Path(sysconfig.get_path("stdlib"))
    yield from ((path, path.relative_to(library)) for path in library.rglob("*.py"))
    for file in _find_modules(PACKAGES):
        if file.name == "__init__.py":
            yield from (
                (one, one.relative_to(file.parents[1])) for one in file.parent.rglob("*.py")
            )
        else:
            yield file, Path(file.name)


def _pack_python() -> None:
    """Pack all modules into one archive, because each file on GFS2 costs a node a lock."""
    unchecked = py_compile.PycInvalidationMode.UNCHECKED_HASH
    with zipfile.ZipFile(LIB / "python.zip", "w") as archive, tempfile.NamedTemporaryFile() as file:
        for path, name in sorted(_list_sources()):
            if UNUSED.isdisjoint(name.parts):
                py_compile.compile(str(path), file.name, str(name), True, -1, unchecked)
                code = Path(file.name).read_bytes()
                archive.writestr(zipfile.ZipInfo(f"{name}c"), code, zipfile.ZIP_DEFLATED)
    # With this file, Python ignores its environment variables and the distribution's modules.
    (BIN / "python3._pth").write_text("../lib/python.zip\n../lib\n../../src\n")


def collect() -> None:
    """Fill TOOLS."""
    BIN.mkdir(parents=True)
    LIB.mkdir()
    programs = [Path(PATCHED, "criu"), *map(find_program, PROGRAMS)]
    named = [Path("/usr/lib/x86_64-linux-gnu", name) for name in LIBRARIES]
    named += _find_modules(EXTENSIONS)
    for path in programs:
        _copy_program(path)
    for path in {*named, *list_libraries([*programs, *named])}:
        _copy_library(path)
    for name in APPLETS:
        (BIN / name).symlink_to("busybox")
    # The default of busybox is MD5.
    (BIN / "passwd").write_text(f'#!{BIN}/sh\nexec {BIN}/busybox passwd -a sha512 "$@"\n')
    (BIN / "passwd").chmod(0o755)
    _pack_python()
    groups = call("systemd-analyze", "syscall-filter", "--no-pager", "--quiet")
    (LIB / "system-calls").write_text(groups)
    call(f"{BIN}/python3", "-c", "import asyncio, ctypes, urwid")  # the copy works


if __name__ == "__main__":
    collect()
