# SPDX-License-Identifier: GPL-2.0-or-later
"""Older versions of ssi, from this checkout's history."""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib
from pathlib import Path

from ssi.host.build.deb import unpack_deb
from ssi.host.build.options import Report
from ssi.host.build.plan import remove
from ssi.host.build.releases import SOURCE, fetch_release
from ssi.host.build.series import Release
from ssi.host.paths import TOP, cache_dir

THEIR_LINUX = Release(
    "7.2.13-1",
    "20261030T120000Z",
    {SOURCE: "30a8c5fc63f9028a62e6d7b3f7f43bee67425dbce2a05fceba83f9b87c92083d"},
)
"""By themselves, the older versions would take the mirror's newest Linux, and fail."""

WITH_PINNED_LINUX = frozenset({"0f81beba"})
"""The commits that fetch a fixed version of Linux themselves."""


def unpack_commit(commit: str, top: Path) -> bool:
    """Put a commit's files into `top`; return False if the history lacks the commit."""
    archive = subprocess.run(["git", "archive", commit], cwd=TOP, capture_output=True, check=False)
    if archive.returncode:
        return False
    top.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xC", top], input=archive.stdout, check=True)
    _make_venv(top)
    return True


def _make_venv(top: Path) -> None:
    """Give an older version its own packages and Debian's Python, as its `make setup` did."""
    wanted = tomllib.loads((top / "pyproject.toml").read_text())["project"]["dependencies"]
    subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", top / ".venv"], check=True)
    pip = sys.executable, "-m", "pip", "--python", top / ".venv/bin/python", "-q"
    subprocess.run([*pip, "install", *wanted], check=True)


def unpack_their_linux(directory: Path) -> Path:
    """Return the tarball that each `ssi build` of an older version needs as its --source."""
    deb = fetch_release(SOURCE, THEIR_LINUX, Report())
    assert deb, f"Linux {THEIR_LINUX.version} is not to be had: set SSI_ARCHIVE"
    unpack_deb(deb, directory)
    [tarball] = directory.glob("usr/src/linux-source-*")
    return tarball


def build_commit(commit: str, top: Path) -> Path:
    """Return the directory of images that the commit in `top` has built; the cache keeps them."""
    home = cache_dir() / "older" / commit
    images = home / "ssi/images"
    if not (images / "root/trixie/root.img.inputs.json").exists():
        argv = [top / "bin/ssi", "build", "all"]
        if commit not in WITH_PINNED_LINUX:
            argv += ["--source", unpack_their_linux(home / "linux")]
        subprocess.run(argv, env={**os.environ, "XDG_CACHE_HOME": str(home)}, check=True)
        remove(home / "linux")
        remove(home / "ssi/work")
    return images
