# SPDX-License-Identifier: GPL-2.0-or-later
"""The paths of the checkout or installation, the cache, the state and run-time directories."""

from __future__ import annotations

import contextlib
import os
import re
import zlib
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path

from ssi.common.errors import SsiError

TOP = Path(__file__).resolve().parents[3]
"""The checkout, or the directory of an installation that is laid out like one (src, image,
native)."""

IMAGE = TOP / "image"
NATIVE = TOP / "native"

INTERFACE = IMAGE / "kernel/include/uapi/linux/ssi.h"
"""The header with our patches' interface, which C programs include as <linux/ssi.h>."""

IS_PACKAGE = TOP.name == "ssi_home"
"""Whether pip or apt has installed this copy."""

SHIPPED = TOP / "shipped"
"""The built files that `make package` puts into a package."""

CLUSTER_CONFIG = Path("/etc/ssi/charter.json")
"""The cluster configuration, which exists only on physical nodes."""


_pinned: ContextVar[Mapping[str, str]] = ContextVar("pinned")


def name_directories() -> dict[str, str]:
    """Return the environment variables that select the current cache and state directories."""
    return {"XDG_CACHE_HOME": str(cache_dir().parent), "XDG_STATE_HOME": str(state_dir().parent)}


@contextlib.contextmanager
def using_directories(variables: Mapping[str, str]) -> Iterator[None]:
    """Give this thread the directories of an earlier `name_directories` during the block."""
    token = _pinned.set(variables)
    try:
        yield
    finally:
        _pinned.reset(token)


def _xdg(variable: str, default: str) -> Path:
    value = _pinned.get(os.environ).get(variable, "")
    # The XDG specification: a relative path in these variables is to be ignored.
    return Path(value) if value.startswith("/") else Path.home() / default


def is_plain(path: Path | str) -> bool:
    """Return whether `path` is one word without special meaning for UML, make, apt and shells."""
    return bool(re.fullmatch(r"[\w/.+@-]+", os.fspath(path)))


def find_existing(path: Path) -> Path:
    """Return `path`, or its nearest ancestor that exists and that this user can reach."""
    return next(one for one in (path, *path.parents) if os.path.exists(one))  # noqa: PTH110


def is_own(directory: Path) -> bool:
    """Return whether an existing directory is this user's, and not a link to elsewhere."""
    # Use lstat, because any user could have planted a link in /tmp.
    return directory.lstat().st_uid == os.getuid() and not directory.is_symlink()


def make_own(directory: Path, variable: str) -> None:
    """Create a private directory. If it is another user's, the SsiError suggests `variable`."""
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    if not is_own(directory):
        raise SsiError(f"{directory} belongs to another user", hint=f"set {variable}")


def cache_dir() -> Path:
    """Return the directory of build products; a build recreates any deleted file."""
    return _xdg("XDG_CACHE_HOME", ".cache") / "ssi"


def work_dir() -> Path:
    """Return the directory in which builds run, whose real path is plain.

    The kernel's Makefile refuses other paths, and resolves symbolic links.
    """
    cache = cache_dir()
    if is_plain(cache) and is_plain(cache.resolve()):
        return cache / "work"
    return Path(f"/var/tmp/ssi-work-{os.getuid()}-{zlib.crc32(os.fsencode(cache)):08x}")


def state_dir() -> Path:
    """Return the directory in which clusters keep their disks and logs, even while stopped."""
    return _xdg("XDG_STATE_HOME", ".local/state") / "ssi"


def user_units_dir() -> Path:
    """The units of this user's systemd."""
    return _xdg("XDG_CONFIG_HOME", ".config") / "systemd/user"


def failed_boot_dir() -> Path:
    """The logs of the last start that failed."""
    return state_dir() / "failed-boot"


def runtime_dir() -> Path:
    """Return the directory for sockets. It is plain and short: a socket's path has 107 bytes."""
    base = os.environ.get("XDG_RUNTIME_DIR", "")
    if base.startswith("/") and len(base) < 40 and is_plain(base) and os.access(base, os.W_OK):
        return Path(base) / "ssi"
    return Path(f"/tmp/ssi-{os.getuid()}")
