# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a shell script on a cluster's disks, in a single kernel that starts no services."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

from ssi.common.errors import SsiError
from ssi.common.logfile import read_tail
from ssi.host.build.artifacts import find_artifacts
from ssi.host.build.oneoff import run_kernel
from ssi.host.checks import Fulfillment
from ssi.host.cluster.driver import read_driver
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.drivers import DEFAULT
from ssi.host.nodes.choice import AUTO
from ssi.host.nodes.specs import Boot, Disk
from ssi.host.replay.settings import Replay

FIRST, SECOND = "${SSI_DISK}a", "${SSI_DISK}c"
"""The devices of the disks in a script."""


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


def run_script(  # noqa: PLR0913
    place: ClusterPlace,
    script: str,
    disks: Sequence[Disk],
    *,
    held: Sequence[int] = (),
    output: int = 1,
    dry: bool = False,
    remarks: TextIO | None = None,
    log: Path | None = None,
    images: tuple[Path, Path] | None = None,
    deadline_s: float | None = None,
    replay: Replay | None = None,
) -> int:
    """Run a script with one or two disks; return its status. `dry` drops the first disk's writes.

    The kernel keeps the descriptors `held` open. `images` are a kernel and a ramdisk.
    """
    log = log or place.logs / "maintenance.log"
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(tempfile.NamedTemporaryFile(prefix="ssi-script-"))
        text = os.fsencode(script)
        file.write(text + bytes(-len(text) % 4096))  # a disk has whole blocks
        file.flush()
        said, errors = (stack.enter_context(tempfile.TemporaryFile(dir=place.state)) for _ in "12")
        spec = place.read_spec()
        boot = Boot(
            *(images or _find_images(place)),
            "/sbin/maintain-root",
            [disks[0], Disk(Path(file.name), is_read_only=True), *disks[1:]],
            memory_mib=512 + (disks[0].path.stat().st_size >> 31),
            deadline_s=deadline_s,
            outputs=(said.fileno(), errors.fileno()),
            is_dry=dry,
            # Programs from the root file system may run, so guard the kernel if the cluster does.
            guarded=spec is not None and spec.guarded,
            accelerator=spec.accel if spec else AUTO,
            replay=replay,
        )
        trouble = run_kernel(boot, log, held)
        said.seek(0)
        with open(output, "wb", closefd=False) as target:
            shutil.copyfileobj(said, target)
        errors.seek(0)
        (remarks or sys.stderr).write(errors.read().decode(errors="replace"))
    if not (found := re.search(rb"ssi-status (\d+)", log.read_bytes())):
        raise SsiError(
            f"the kernel exited unexpectedly: {read_tail(log) or trouble}", hint=f"see {log}"
        )
    return int(found[1])
