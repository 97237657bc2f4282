# SPDX-License-Identifier: GPL-2.0-or-later
"""Maintains the patched kernel tree, and keeps its object files when sources or patches change."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from ssi.common.errors import BuildError, UsageError
from ssi.host.build.command import Command, require_tools, run
from ssi.host.build.deb import unpack_deb
from ssi.host.build.digest import (
    digest_file,
    digest_files,
    digest_text,
    digest_tree_state,
    list_files,
)
from ssi.host.build.options import Report
from ssi.host.build.patches import PATCHES, apply_patches, read_kernel_version, read_patches
from ssi.host.build.plan import HostError, remove, staged
from ssi.host.build.releases import SOURCE, Origin, offer_packages
from ssi.host.build.series import SERIES, parse_version, read_series
from ssi.host.paths import IMAGE, INTERFACE, TOP

HEADERS = IMAGE / "kernel/headers"
HEADERS_IN_TREE = "ssi-headers"
INTERFACE_IN_TREE = "include/uapi/linux/ssi.h"

T = TypeVar("T")


def source_inputs(source: Path | None) -> dict[str, str]:
    """Return the digests of the patched tree's inputs."""
    inputs = digest_files([PATCHES / "series", *read_patches(), HEADERS, INTERFACE], TOP)
    if source is None:
        return {**inputs, **digest_files([SERIES], TOP), "source": SOURCE}
    if source.is_dir():
        return {**inputs, "source": f"{source.resolve()} {digest_tree_state(source)}"}
    if not source.is_file():
        raise UsageError(f"--source {source}: no such tarball or directory")
    return {**inputs, "source": digest_file(source.resolve())}


def unpack_source(origin: Path, target: Path, *members: str) -> None:
    """Fill `target` from a package, tarball or tree; `members` select the files of an archive."""
    target.mkdir(parents=True)
    if origin.is_dir():
        run(Command(["cp", "-a", "--reflink=auto", f"{origin}/.", target]))
        run(Command(["make", "ARCH=um", "mrproper"], cwd=target))
        return
    package = target.with_name("source-package")
    try:
        if origin.suffix == ".deb":
            unpack_deb(origin, package)
            origin = next(package.glob("usr/src/linux-source-*.tar.*"), origin)
        if origin.suffix == ".xz":
            require_tools("xz")
        options = "--strip-components=1", "--no-same-owner", "--wildcards"
        run(
            Command(["tar", "-xf", origin, "-C", target, *options, *members], env={"XZ_OPT": "-T0"})
        )
    finally:
        remove(package)


def _is_same(old: Path, new: Path) -> bool:
    if old.is_symlink() or new.is_symlink():
        return old.is_symlink() and new.is_symlink() and old.readlink() == new.readlink()
    if not old.is_file() or old.stat().st_mode != new.stat().st_mode:
        return False
    return old.read_bytes() == new.read_bytes()


def update_tree(tree: Path, fresh: Path) -> None:
    """Move the files of `fresh` into `tree`. Only changed files get a new mtime for make to see."""
    listing = tree.with_suffix(".json")
    names = [os.fspath(path).removeprefix(f"{fresh}/") for path in list_files(fresh)]
    before = json.loads(listing.read_text()) if listing.exists() and tree.exists() else None
    listing.unlink(missing_ok=True)  # after an interruption, the next build starts afresh
    if before is None:
        remove(tree)
        fresh.rename(tree)
    else:
        for name in set(before) - set(names):
            remove(tree / name)
        for name in names:
            if not _is_same(tree / name, fresh / name):
                remove(tree / name)
                (tree / name).parent.mkdir(parents=True, exist_ok=True)
                os.utime((fresh / name).rename(tree / name), follow_symlinks=False)
    with staged(listing) as partial:
        partial.write_text(json.dumps(names))


def copy_interface(tree: Path) -> None:
    """Add the header that the patches include."""
    (tree / INTERFACE_IN_TREE).parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(INTERFACE, tree / INTERFACE_IN_TREE)


def _check_version(version: str) -> None:
    oldest = read_series().oldest
    if parse_version(version) < parse_version(oldest):
        raise BuildError(f"Linux {version} is too old: the patches need {oldest} or newer")


def prepare_tree(work: Path, origin: Origin, report: Report) -> Path:
    """Return the patched tree in `work`. If a patch fails, the tree stays as it was."""
    key = digest_text(json.dumps(source_inputs(origin.path), sort_keys=True))
    tree, fresh, mark = work / "tree", work / "fresh", work / "tree.key"
    if tree.exists() and mark.exists() and mark.read_text() == key:
        return tree
    report.step("unpack and patch the kernel sources")
    remove(fresh)
    try:
        unpack_source(origin.path, fresh)
        _check_version(read_kernel_version(fresh))
        copy_interface(fresh)
        apply_patches(fresh, report, is_tested=origin.is_tested)
        shutil.copytree(HEADERS, fresh / HEADERS_IN_TREE, copy_function=shutil.copy)
        mark.unlink(missing_ok=True)
        if not _is_same(tree / HEADERS_IN_TREE / "cc", fresh / HEADERS_IN_TREE / "cc"):
            remove(tree)  # make does not notice a changed compiler
        update_tree(tree, fresh)
    finally:
        remove(fresh)
    mark.write_text(key)
    return tree


def use_sources(work: Path, source: Path | None, report: Report, make: Callable[[Path], T]) -> T:
    """Call `make` with a patched tree of `source`, or of Debian's best version; return its result.

    If an untested version fails, the next one is tried.
    """
    errors = []
    for origin in [Origin(source)] if source else offer_packages(SOURCE, report):
        try:
            return make(prepare_tree(work, origin, report))
        except BuildError as error:
            if source or origin.is_tested or isinstance(error, HostError):
                raise
            report.note(f"the build from {origin.path.stem} failed: {error}")
            errors.append(str(error).splitlines()[0].rstrip(":"))
    raise BuildError(
        f"no version of Linux could be built: {errors[0]}",
        hint="get a tested version through SSI_ARCHIVE or --source (see docs/guide/images.md)",
    )
