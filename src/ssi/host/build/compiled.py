# SPDX-License-Identifier: GPL-2.0-or-later
"""Lists and compiles the C programs and libraries that go into the root file system."""

from __future__ import annotations

import os
from pathlib import Path

from ssi.common.wire import Value
from ssi.host import paths
from ssi.host.build import native
from ssi.host.build.digest import list_files

COMMAND = "usr/lib/ssi/command"

ONNODE = "usr/bin/onnode"

COMMAND_NAMES = (
    "usr/bin/cluster",
    "usr/bin/clustername",
    "usr/bin/clusternode_avail",
    "usr/bin/clusternode_getstate",
    "usr/bin/clusternode_num",
    "usr/bin/clusternode_setstate",
    "usr/bin/clusternode_shutdown",
    "usr/bin/clreg",
    "usr/bin/onall",
    "usr/bin/where_pid",
    "usr/bin/fastnode",
    "usr/bin/migrate",
    "usr/bin/loadlevel",
    "usr/bin/loads",
    "usr/sbin/halt",
    "usr/sbin/keepalive",
    "usr/sbin/poweroff",
    "usr/sbin/reboot",
    "usr/sbin/runlevel",
    "usr/sbin/shutdown",
    "usr/sbin/spawndaemon",
    "usr/sbin/telinit",
    "usr/lib/ssi/servicenodes",
)

PYTHON_PACKAGE = "usr/lib/python3/dist-packages/ssi"
"""The package's path in the directory that every version of Debian's Python searches."""

HOMECOMING = "usr/lib/ssi/homecoming"

MODES = {HOMECOMING: 0o5755, ONNODE: 0o711}
"""The return migration's program runs as root for every caller, and because of the sticky bit even
under no_new_privs (exec-trusted.patch). onnode is unreadable so that its process is not dumpable: a
ghost process holds the descriptors of a process that its user may not be allowed to trace."""

CRIU = "usr/lib/ssi/criu"
"""CRIU loads all files in this directory as plugins."""

SHARED = ("-shared", "-fPIC", "-Wl,-z,defs", "-Wl,-z,relro,-z,now")

STATIC = ("-static", "-Wl,-z,relro,-z,now")
"""Dynamic loading would dominate the run time, and a static program runs in any root image."""

ONLY_USED = ("-ffunction-sections", "-fdata-sections", "-Wl,--gc-sections")
"""A product gets only those functions of a shared source file that the product calls."""


class Product(Value):
    """A file in the root file system that is compiled from `sources`."""

    name: str
    sources: tuple[Path, ...]
    flags: tuple[str, ...]
    is_quick: bool = False
    """Whether the program must start quickly, because users wait."""
    is_portable: bool = False
    """Whether users' programs load the library, so that it must work with any C library."""


def _list_c(patterns: str) -> tuple[Path, ...]:
    """Return the C files that match `patterns`, which are relative to native/ and lack `.c`."""
    return tuple(
        path
        for pattern in patterns.split()
        # The compiler reports a missing file.
        for path in sorted(paths.NATIVE.glob(f"{pattern}.c")) or [paths.NATIVE / f"{pattern}.c"]
    )


LAUNCHER = Product("usr/lib/ssi/launcher", _list_c("launcher/*"), STATIC)

IO_PROXY = Product("usr/lib/ssi/porter", _list_c("ioproxy/*"), STATIC)

OF_RAMDISK = (Product("usr/lib/ssi/notifier", _list_c("bin/notifier"), ("-Wl,-z,relro,-z,now",)),)
"""The ramdisk's programs; the root file system has copies for cluster_mkinitrd."""

_PLUGIN = """
    criu/become criu/bypass criu/client criu/cuts criu/expiries criu/inplace criu/kernelfiles
    criu/locks criu/loose criu/mounts criu/owners criu/pagesource criu/plugin criu/priorities
    criu/proc criu/recovery criu/threads criu/traced criu/transfer criu/tree criu/unlinked
    criu/waits criu/zombies
"""

PRODUCTS = (
    Product(COMMAND, _list_c("bin/command lib/local"), STATIC, is_quick=True),
    Product(ONNODE, _list_c("bin/onnode bin/children lib/local"), STATIC, is_quick=True),
    LAUNCHER,
    IO_PROXY,
    Product(HOMECOMING, _list_c("criu/homecoming criu/client"), STATIC),
    Product("usr/lib/ssi/logger", _list_c("bin/logger"), STATIC),
    Product("usr/lib/ssi/enter", _list_c("criu/enter"), STATIC),
    Product("usr/lib/ssi/pager", _list_c("criu/pager criu/client criu/proc"), STATIC),
    Product("usr/bin/checkpoint", _list_c("bin/checkpoint bin/saved lib/local"), STATIC),
    Product("usr/bin/restart", _list_c("bin/restart bin/saved lib/local"), STATIC),
    Product("usr/bin/bash-ll", _list_c("bin/bash-ll"), STATIC),
    Product("usr/lib/ssi/attach", _list_c("bin/attach"), STATIC),
    Product(f"{CRIU}/ssi.so", _list_c(_PLUGIN), SHARED),
    # Every program started by bash-ll loads this library, and each segment costs a mapping and a
    # fault.
    Product(
        "usr/lib/ssi/levelled.so",
        _list_c("lib/levelled lib/pools"),
        (*SHARED, "-Wl,-z,noseparate-code"),
        is_portable=True,
    ),
    *OF_RAMDISK,
    # In /usr/lib, where every loader looks without having been told by ldconfig.
    Product(
        "usr/lib/libssi.so.1",
        _list_c("libssi/libssi lib/local"),
        (
            *SHARED,
            "-Wl,-soname,libssi.so.1",
            "-Xlinker",
            f"--version-script={paths.NATIVE / 'libssi/libssi.map'}",
        ),
        is_portable=True,
    ),
    # Static as well: if it were linked with -lssi, as a user would do, dbdemo would need this
    # host's C library.
    Product(
        "root/dbdemo/dbdemo",
        _list_c("dbdemo/dbdemo libssi/libssi lib/local"),
        ("-static", f"-I{paths.NATIVE / 'libssi'}"),
    ),
)

SOURCES = {"usr/include/ssi.h": "libssi/ssi.h", "root/dbdemo/dbdemo.c": "dbdemo/dbdemo.c"}
"""Files that are copied into the root file system unchanged."""

GENERATED = {
    "usr/include/sys/cluster.h": """\
/* The name this header had with libcluster; OpenSSI's programs know ssi_migrate as migrate. */
#include <ssi.h>

#ifdef __cplusplus
extern "C"
#endif
int migrate(int node);
""",
}

LINKS = {
    "usr/lib/libssi.so": "libssi.so.1",
    # Each path passes through a directory of the tool's package, so that the link dangles if the
    # tool is not installed.
    "usr/local/bin/gdb": "../../share/gdb/syscalls/../../../lib/ssi/attach",
    "usr/local/bin/strace": "../../share/doc/strace/../../../lib/ssi/attach",
    # Not a link in git: pip would make a copy, which has another digest.
    "usr/local/bin/umount": "mount",
    "usr/bin/fast": Path(ONNODE).name,
    "usr/lib/ssi/place": os.path.relpath(ONNODE, "usr/lib/ssi"),
    **{name: os.path.relpath(COMMAND, Path(name).parent) for name in COMMAND_NAMES},
    PYTHON_PACKAGE: "../../ssi/src/ssi",
}

DIRECTORIES = (
    "usr/include/sys",
    "usr/lib/python3",
    "usr/lib/python3/dist-packages",
    "root/dbdemo",
    "usr/share/man",
    "usr/share/man/man1",
    "usr/share/man/man3",
    "usr/share/man/man5",
)
"""Directories that a root image may lack if it has no compiler or third-party Python modules."""


def list_sources() -> list[Path]:
    """Return the sources of the products: all of native/ except the host's own programs."""
    of_host = {"switch", "uplink"}
    return [path for path in list_files(paths.NATIVE) if path.parent.name not in of_host]


def _link_portably(directory: Path) -> tuple[str, ...]:
    """Return the flags for a library that requires no symbol versions.

    The linker sees an empty libc.so.6. musl accepts that name as its own.
    """
    empty = directory / "empty-libc.so"
    native.compile_program(
        Path(os.devnull), empty, ("-shared", "-nostdlib", "-Wl,-soname,libc.so.6", "-xc")
    )
    return "-U_FORTIFY_SOURCE", "-nodefaultlibs", "-Wl,-z,undefs,--no-as-needed", str(empty)


def compile_products(directory: Path, more: tuple[str, ...] = ()) -> dict[str, Path]:
    """Compile into `directory`, with `more` flags; return the files by their installed paths."""
    files = {name: paths.NATIVE / source for name, source in SOURCES.items()}
    portable = _link_portably(directory)
    for product in PRODUCTS:
        target = directory / Path(product.name).name
        flags = (*product.flags, *(portable if product.is_portable else ()), *ONLY_USED, *more)
        compiler = native.find_quick_compiler() if product.is_quick else "cc"
        native.compile_program(product.sources, target, flags, compiler=compiler)
        files[product.name] = target
    return files
