# SPDX-License-Identifier: GPL-2.0-or-later
"""The root's files that the host compiles: the commands, which are one program, and libssi."""

from __future__ import annotations

import dataclasses
import os
from pathlib import Path

from ssi.host import native, paths
from ssi.host.build.digest import list_files

COMMAND = "usr/lib/ssi/command"

ONNODE = "usr/bin/onnode"

COMMAND_NAMES = (
    "usr/bin/cluster", "usr/bin/clustername", "usr/bin/clusternode_avail",
    "usr/bin/clusternode_getstate", "usr/bin/clusternode_num", "usr/bin/clusternode_setstate",
    "usr/bin/clusternode_shutdown", "usr/bin/clreg", "usr/bin/onall",
    "usr/bin/where_pid", "usr/bin/fastnode", "usr/bin/migrate", "usr/bin/loadlevel",
    "usr/bin/loads",
    "usr/sbin/halt", "usr/sbin/keepalive", "usr/sbin/poweroff", "usr/sbin/reboot",
    "usr/sbin/runlevel", "usr/sbin/shutdown", "usr/sbin/spawndaemon", "usr/sbin/telinit",
    "usr/lib/ssi/servicenodes",
)  # fmt: skip

PYTHON_PACKAGE = "usr/lib/python3/dist-packages/ssi"
"""The package's path in the folder that every version of Debian's Python searches."""

HOMECOMING = "usr/lib/ssi/homecoming"

RESTART = "usr/bin/restart"

SET_USER_ID = frozenset({HOMECOMING, RESTART})
"""Products that run as root for every caller."""

CRIU = "usr/lib/ssi/criu"
"""CRIU loads all files in this folder as plugins."""

NO_SYSLOG = "usr/lib/ssi/nosyslog.so"
"""A library for the ramdisk; the root has a copy for cluster_mkinitrd."""

SHARED = ("-shared", "-fPIC", "-Wl,-z,defs", "-Wl,-z,relro,-z,now")

STATIC = ("-static", "-Wl,-z,relro,-z,now")
"""Dynamic loading would take most of a program's time, and a static program suits any root."""


@dataclasses.dataclass(frozen=True, slots=True)
class Product:
    """A file of the root that is compiled from `source`."""

    name: str
    source: str
    flags: tuple[str, ...]
    is_quick: bool = False
    """Whether the program must start quickly, because users wait."""


PORTER_PARTS = sorted(
    str(path) for path in paths.NATIVE.glob("porter/*.c") if path.stem != "porter"
)

PRODUCTS = (
    Product(COMMAND, "command.c", STATIC, is_quick=True),
    Product(ONNODE, "onnode.c", STATIC, is_quick=True),
    Product("usr/lib/ssi/launcher", "launcher.c", STATIC),
    Product("usr/lib/ssi/porter", "porter/porter.c", (*STATIC, *PORTER_PARTS)),
    Product(HOMECOMING, "criu/homecoming.c", STATIC),
    Product("usr/lib/ssi/enter", "criu/enter.c", STATIC),
    Product("usr/lib/ssi/pager", "criu/pager.c", STATIC),
    Product("usr/bin/checkpoint", "checkpoint.c", STATIC),
    Product(RESTART, "restart.c", STATIC),
    Product("usr/bin/bash-ll", "bash-ll.c", STATIC),
    Product(f"{CRIU}/ssi.so", "criu/plugin.c", SHARED),
    Product(f"{CRIU}.preload.so", "criu/preload.c", SHARED),
    Product("usr/lib/ssi/levelled.so", "levelled.c", SHARED),
    Product(NO_SYSLOG, "nosyslog.c", SHARED),
    # In /usr/lib, where every loader looks without having been told by ldconfig.
    Product(
        "usr/lib/libssi.so.1", "libssi/libssi.c",
        (*SHARED, "-Wl,-soname,libssi.so.1",
         "-Xlinker", f"--version-script={paths.NATIVE / 'libssi/libssi.map'}"),
    ),
    # Static as well: linked with -lssi, as a user would, dbdemo would need this host's C library.
    Product(
        "root/dbdemo/dbdemo", "dbdemo/dbdemo.c",
        ("-static", f"-I{paths.NATIVE / 'libssi'}", str(paths.NATIVE / "libssi/libssi.c")),
    ),
)  # fmt: skip

SOURCES = {"usr/include/ssi.h": "libssi/ssi.h", "root/dbdemo/dbdemo.c": "dbdemo/dbdemo.c"}
"""Files that are copied into the root unchanged."""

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

CRIU_WITHOUT = f"{CRIU}.without"
"""Libraries that CRIU does not load in a move: their names link to our preloaded library, which is
loaded anyway. With their dependencies, these libraries are 15 of CRIU's 22."""

LINKS = {
    "usr/lib/libssi.so": "libssi.so.1",
    **{
        f"{CRIU_WITHOUT}/{name}": f"../{Path(CRIU).name}.preload.so"
        for name in ("libgnutls.so.30", "libnftables.so.1", "libnet.so.1")
    },
    "usr/bin/fast": Path(ONNODE).name,
    "usr/lib/ssi/place": os.path.relpath(ONNODE, "usr/lib/ssi"),
    **{name: os.path.relpath(COMMAND, Path(name).parent) for name in COMMAND_NAMES},
    PYTHON_PACKAGE: "../../ssi/src/ssi",
}

FOLDERS = (
    "usr/include/sys", "usr/lib/python3", "usr/lib/python3/dist-packages", "root/dbdemo",
    CRIU_WITHOUT, "usr/share/man", "usr/share/man/man1", "usr/share/man/man3", "usr/share/man/man5",
)  # fmt: skip
"""Folders that may be missing in a root without a compiler or third-party Python modules."""


def list_sources() -> list[Path]:
    """Return all files that the products are made from: all but the host's own program."""
    return [path for path in list_files(paths.NATIVE) if path.name != "switch.c"]


def compile_products(folder: Path, more: tuple[str, ...] = ()) -> dict[str, Path]:
    """Compile into `folder`, with `more` flags; return the files by their names in the root."""
    files = {name: paths.NATIVE / source for name, source in SOURCES.items()}
    for product in PRODUCTS:
        target = folder / Path(product.name).name
        flags = (*product.flags, *more)
        compiler = native.find_quick_compiler() if product.is_quick else "cc"
        native.compile_program(paths.NATIVE / product.source, target, flags, compiler=compiler)
        files[product.name] = target
    return files
