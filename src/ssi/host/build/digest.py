# SPDX-License-Identifier: GPL-2.0-or-later
"""Computes digests of an artifact's inputs, from which the build knows whether it is stale."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path


def digest_text(text: str) -> str:
    """Return the digest of `text`."""
    return hashlib.sha256(text.encode()).hexdigest()


def sum_file(path: Path) -> str:
    """Return the checksum that sha256sum prints for `path`."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def digest_file(path: Path) -> str:
    """Return the digest of the contents and executable bit of `path`, or of a link's target."""
    if path.is_symlink():
        return digest_text(f"link to {path.readlink()}")
    with path.open("rb") as file:
        # A script that loses its executable bit counts as changed.
        mode = b"x" if os.fstat(file.fileno()).st_mode & stat.S_IXUSR else b"-"
        return hashlib.file_digest(file, lambda: hashlib.sha256(mode)).hexdigest()


def list_files(directory: Path) -> Iterator[Path]:
    """Yield the files and links below `directory` in a fixed order, without Python's caches."""
    for base, directories, names in os.walk(directory):
        directories[:] = sorted(name for name in directories if name != "__pycache__")
        links = [name for name in directories if (Path(base) / name).is_symlink()]
        for name in sorted([*names, *links]):
            if not name.endswith((".pyc", "~", ".orig", ".rej")):
                yield Path(base) / name


def digest_files(paths: Iterable[Path], top: Path) -> dict[str, str]:
    """Return the digests of `paths` and of the files in them, by paths relative to `top`."""
    digests = {}
    for path in paths:
        for file in list_files(path) if path.is_dir() else [path]:
            # A module's own path has ".." in it if an entry of sys.path does.
            digests[os.path.normpath(file.relative_to(top))] = digest_file(file)
    return digests


def digest_tree_state(directory: Path) -> str:
    """Return a digest of names, modes, sizes and times: for trees too large to read."""
    state = hashlib.sha256()
    for path in list_files(directory):
        status = path.lstat()
        name = os.fspath(path.relative_to(directory))
        state.update(
            os.fsencode(f"{name}\0{status.st_mode} {status.st_size} {status.st_mtime_ns}\n")
        )
    return state.hexdigest()
