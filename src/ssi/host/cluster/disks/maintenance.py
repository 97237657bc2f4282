# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks, grows and reads a stopped cluster's disks in a single kernel that starts no services."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

from ssi.common.errors import SsiError, UsageError
from ssi.common.logfile import read_tail
from ssi.host.build.artifacts import find_artifacts
from ssi.host.build.oneoff import run_kernel
from ssi.host.checks import Fulfillment
from ssi.host.cluster.disks.fsck import Finding, judge
from ssi.host.cluster.disks.persistent import stopped
from ssi.host.cluster.driver import read_driver
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.drivers import DEFAULT
from ssi.host.nodes.choice import AUTO
from ssi.host.nodes.specs import Boot, Disk

ROOT, DATA = "${SSI_DISK}a", "${SSI_DISK}c"
"""The devices in a script."""
MOUNT = f"mount -t gfs2 -o noatime,lockproto=lock_nolock,acl {ROOT} /sysroot"
"""Also replays the journals of crashed nodes."""
GROWTH_MIB = 256
"""gfs2_grow adds whole resource groups."""


def _find_images(place: ClusterPlace) -> tuple[Path, Path]:
    driver, spec = read_driver(place), place.read_spec()
    # The cluster's own driver is the one that is known to work on this host, unless that changed.
    lacks = any(check.state is Fulfillment.MISSING for check in driver.examine_host())
    built = find_artifacts(DEFAULT if lacks or not find_artifacts(driver).kernel else driver)
    if built.kernel and built.ramdisk:
        return built.kernel, built.ramdisk
    if spec and spec.kernel.exists() and spec.ramdisk.exists():
        return spec.kernel, spec.ramdisk
    raise SsiError("the kernel or the ramdisk is missing", hint="build them with `ssi build all`")


def _run_script(
    place: ClusterPlace,
    lock: int,
    script: str,
    *,
    output: int = 1,
    data: Path | None = None,
    dry: bool = False,
    remarks: TextIO | None = None,
) -> int:
    """Run a script with the root disk and a `data` disk; return its status. `dry` drops writes."""
    kernel, ramdisk = _find_images(place)
    log = place.logs / "maintenance.log"
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(tempfile.NamedTemporaryFile(prefix="ssi-script-"))
        text = os.fsencode(script)
        file.write(text + bytes(-len(text) % 4096))  # a disk has whole blocks
        file.flush()
        disks = [Disk(place.root), Disk(Path(file.name), is_read_only=True)]
        said, errors = (stack.enter_context(tempfile.TemporaryFile(dir=place.state)) for _ in "12")
        spec = place.read_spec()
        boot = Boot(
            kernel,
            ramdisk,
            "/sbin/maintain-root",
            [*disks, Disk(data)] if data else disks,
            memory_mib=512 + (place.root.stat().st_size >> 31),
            deadline_s=None,
            outputs=(said.fileno(), errors.fileno()),
            is_dry=dry,
            # Programs from the root file system may run, so guard the kernel if the cluster does.
            guarded=spec is not None and spec.guarded,
            accelerator=spec.accel if spec else AUTO,
        )
        run_kernel(boot, log, [lock])
        said.seek(0)
        with open(output, "wb", closefd=False) as target:
            shutil.copyfileobj(said, target)
        errors.seek(0)
        (remarks or sys.stderr).write(errors.read().decode(errors="replace"))
    if not (found := re.search(rb"ssi-status (\d+)", log.read_bytes())):
        raise SsiError(f"the kernel exited unexpectedly: {read_tail(log)}", hint=f"see {log}")
    return int(found[1])


def run_inside(
    place: ClusterPlace, node: int, argv: Sequence[str], output: int, remarks: TextIO | None
) -> int:
    """Run a program from the root disk, with the data disk of `node`; return its status."""
    with stopped(place) as lock:
        data = place.data(node) if place.data(node).exists() else None
        mounts = [MOUNT, f"mount -t ext4 {DATA} /sysroot/data"] if data else [MOUNT]
        if not place.read_kind().shares_root:
            if not data:
                raise SsiError(f"node{node} has never run in cluster {place.id}")
            mounts = [f"mount-separate {node} {DATA} rw {ROOT}"]
        inside = ["unshare", "--root=/sysroot", "--wd=/root", "env", "LANG=C.UTF-8", *argv]
        script = "\n".join([*mounts, shlex.join(inside)])
        return _run_script(place, lock, script, output=output, data=data, remarks=remarks)


def replay_journals(place: ClusterPlace) -> None:
    """Replay the journals of crashed nodes, so that kernels can mount the root disk read-only."""
    with stopped(place) as lock:
        _run_script(place, lock, MOUNT)


def check_root(place: ClusterPlace, *, repair: bool) -> Finding:
    """Run fsck, which prints its findings; return the file system's state afterwards."""
    replay = f"! {MOUNT} || umount /sysroot"
    with stopped(place) as lock, tempfile.TemporaryFile(dir=place.state) as said:
        if repair:
            # After fsck's own replay, a crashed node's share of the counts would be added again.
            with contextlib.suppress(SsiError):  # the damage may crash this kernel
                _run_script(place, lock, replay)
            status = _run_script(place, lock, f"fsck.gfs2 -y {ROOT}")
            return Finding.SOUND if status in {0, 1} else Finding.DAMAGED
        script = f"{replay}; fsck.gfs2 -n {ROOT} 2>&1"
        status = _run_script(place, lock, script, output=said.fileno(), dry=True)
        said.seek(0)
        report = said.read().decode(errors="replace")
    finding = judge(status, report)
    if finding is not Finding.UNTIDY:  # else fsck prints two lines for each unused block
        sys.stdout.write(report)
    return finding


def grow_root(place: ClusterPlace, size_mib: int) -> None:
    """Enlarge the root disk and its file system. An interrupted call may be repeated."""
    if not place.read_kind().shares_root:
        raise SsiError(
            "the root file system of standalone nodes cannot grow: they write only to their data "
            "disks",
            hint="set the size of new data disks with `ssi start --data`",
        )
    with stopped(place) as lock:
        now_mib = place.root.stat().st_size >> 20
        if size_mib != now_mib and size_mib < now_mib + GROWTH_MIB:
            raise UsageError(
                f"the root disk has {now_mib}M; the new size must be larger by at least "
                f"{GROWTH_MIB}M"
            )
        try:
            os.ftruncate(lock, max(size_mib << 20, place.root.stat().st_size))
        except OSError as error:
            raise SsiError(f"{place.root}: {error.strerror}") from error
        if _run_script(place, lock, f"{MOUNT}; gfs2_grow -q /sysroot >/dev/null"):
            raise SsiError("the file system has not grown")
