# SPDX-License-Identifier: GPL-2.0-or-later
"""Formats the nodes' data disks with the host's mke2fs, or with Debian's if the host has none."""

from __future__ import annotations

import os
import subprocess
import uuid
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.host.build.bundles import LIBC, Bundle
from ssi.host.build.command import find_tool
from ssi.host.build.options import Report
from ssi.host.build.plan import ensure
from ssi.host.disk import PRIVATE, make_blank
from ssi.host.replay.settings import SECOND, Replay

MKE2FS = Bundle(
    "mke2fs",
    {
        "e2fsprogs": "usr/sbin/mke2fs",
        "libblkid1": "libblkid.so.1",
        "libc6": LIBC,
        "libcom-err2": "libcom_err.so.2",
        "libext2fs2t64": "libe2p.so.2 libext2fs.so.2",
        "libuuid1": "libuuid.so.1",
    },
)
"""The program has Debian's mke2fs.conf built in."""


def _find_mkfs() -> list[str]:
    if own := find_tool("mkfs.ext4"):
        return [own]
    ensure(MKE2FS.program, Report())
    return [*MKE2FS.argv(), "-t", "ext4"]


def make_ext4(path: Path, size: int, replay: Replay | None = None) -> None:
    """Atomically create the disk `path` with an empty ext4 file system; raises SsiError.

    The same `replay` gives the same bytes.
    """
    mkfs, partial = _find_mkfs(), path.with_name(path.name + ".partial")
    make_blank(partial, size)
    partial.chmod(PRIVATE)
    # With blocks that are reserved for root, a nearly full disk would be full for other users.
    options = "root_owner=0:0,lazy_itable_init,lazy_journal_init"
    environment = dict(os.environ)
    if replay:
        identifier = uuid.UUID(int=replay.seed, version=4)
        mkfs, options = [*mkfs, "-U", str(identifier)], f"{options},hash_seed={identifier}"
        environment["E2FSPROGS_FAKE_TIME"] = str(replay.epoch_ns // SECOND)
    argv = [*mkfs, "-qF", "-b4096", "-m0", "-E", options, os.fspath(partial)]
    made = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    if made.returncode:
        raise SsiError(f"cannot create {path}: {made.stderr.strip()}")
    partial.rename(path)
