# SPDX-License-Identifier: GPL-2.0-or-later
"""Compiles C programs: the host's own, on demand into the cache, and those for the nodes."""

from __future__ import annotations

import platform
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host import paths
from ssi.host.build.digest import digest_file, digest_text

FLAGS = ("-std=gnu11", "-O2", "-pipe", "-fstack-protector-strong", "-D_FORTIFY_SOURCE=2")

INCLUDES = (f"-I{paths.INTERFACE.parents[1]}",)

WARNINGS = (
    "-Wall",
    "-Wextra",
    "-Wconversion",
    "-Wshadow",
    "-Wstrict-prototypes",
    "-Wmissing-prototypes",
    "-Wvla",
    "-Wformat=2",
    "-Wundef",
    "-Wpointer-arith",
    "-Wcast-qual",
    "-Wnull-dereference",
    "-Wimplicit-fallthrough",
    "-Werror",
)
"""The tests compile with these flags. They are not part of FLAGS, because new warnings of a user's
newer compiler must not prevent a cluster from starting."""

LIBRARIES = {"uplink": ("slirp",)}
"""The libraries of the host's programs besides libc. Debian's package for NAME is libNAME-dev."""

_compiling = threading.Lock()


def program(name: str) -> Path:
    """Return the program made from native/NAME/NAME.c, compiling it first if necessary."""
    source = paths.NATIVE / name / f"{name}.c"
    try:
        contents = digest_file(source), digest_file(paths.INTERFACE)
    except OSError as error:
        raise BuildError(
            f"{error.filename}: {error.strerror}",
            hint="the checkout is incomplete: git checkout native image",
        ) from error
    # The architecture is part of the key, because different computers may share a home directory.
    key = digest_text(" ".join((*FLAGS, platform.machine(), *contents)))
    target = paths.cache_dir() / "native" / f"{name}-{key[:16]}"
    with _compiling:  # all nodes of a cluster ask for the uplink concurrently
        if not target.exists():
            _compile(source, target)
    return target


def name_libraries(path: Path) -> Path:
    """Return the directory in which the wheel ships the shared libraries of a program."""
    return path.with_name(f"{path.name}.libs")


def environment_of(path: Path) -> dict[str, str]:
    """Return the environment in which a program finds those libraries, or else the host's."""
    return {"LD_LIBRARY_PATH": f"$ORIGIN/{name_libraries(path).name}"}


def find_quick_compiler() -> str:
    """Return the compiler for programs that must start quickly.

    glibc queries the CPU's features before main(). In a virtual machine the hypervisor answers
    these queries, which takes more than a millisecond in total. musl makes no such queries.
    """
    return "musl-gcc" if shutil.which("musl-gcc") else "cc"


def compile_program(
    sources: Path | Sequence[Path],
    output: Path,
    flags: Sequence[str] = (),
    *,
    compiler: str = "cc",
    libraries: Sequence[str] = (),
) -> None:
    """Compile and link one source file or several, or raise BuildError."""
    hint = "apt-get install gcc libc6-dev" + "".join(f" lib{name}-dev" for name in libraries)
    if not shutil.which("cc"):
        raise BuildError("no C compiler (cc)", hint=hint)
    files = [sources] if isinstance(sources, Path) else sources
    argv = [compiler, *FLAGS, *INCLUDES, *flags, *map(str, files), "-o", str(output)]
    argv += [f"-l{name}" for name in libraries]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        lines = [line for line in done.stderr.splitlines() if "error:" in line] or ["cc failed"]
        raise BuildError(f"{files[0].name} does not compile: {lines[0]}", hint=hint)


def _compile(source: Path, target: Path) -> None:
    """Compile to a temporary name and rename, so that no other command sees a partial program."""
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=target.parent) as directory:
            output = Path(directory) / target.name
            if paths.SHIPPED.exists():
                shutil.copy(paths.SHIPPED / source.stem, output)
                for library in name_libraries(paths.SHIPPED / source.stem).glob("*"):
                    name_libraries(target).mkdir(exist_ok=True)
                    copy = Path(shutil.copy(library, directory))
                    copy.replace(name_libraries(target) / library.name)
            else:
                compile_program(source, output, libraries=LIBRARIES.get(source.stem, ()))
            output.replace(target)
    except OSError as error:
        raise BuildError(f"{target.parent}: {error.strerror}") from error
