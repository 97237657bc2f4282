# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks the kernel limits that would make a restore fail in its last phase.

By then a ghost has irreversibly become the process, and the failure would kill the process.
"""

from __future__ import annotations

import errno
from collections.abc import Collection
from pathlib import Path

from ssi.node.base.processes import is_ending
from ssi.node.base.smallfiles import read_text
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.criu.images import CriuImage
from ssi.node.migration.criu.rewrite import list_threads
from ssi.node.process.local.remedies import Remedy

_MAPPINGS = 14
"""A field of CRIU's images/mm.proto."""
SPARE_THREADS, SPARE_MAPPINGS = 10, 100
"""The threads and mappings for CRIU itself."""


def _check_limit(name: str, needed: int) -> None:
    if needed > int(read_text(f"/proc/sys/{name.replace('.', '/')}")):
        raise CannotMove(
            f"{name} on the target node is too low: the process needs {needed}",
            hint=Remedy.RAISE_LIMIT,
            number=errno.EAGAIN,
        )


def check_threads(count: int) -> None:
    """Raise CannotMove if this many further threads do not fit here."""
    present = int(read_text("/proc/loadavg").split()[3].partition("/")[2])
    _check_limit("kernel.threads-max", present + count + SPARE_THREADS)


def check_room(pids: Collection[int], directory: Path) -> None:
    """Raise CannotMove if the threads or the mappings in these images do not fit here."""
    threads = list_threads(directory)
    for thread in threads:
        if thread not in pids and not is_ending(thread):
            raise CannotMove(
                f"the ID of its thread {thread} is in use on the target node",
                hint=Remedy.OTHER_NODE,
                number=errno.EEXIST,
            )
    check_threads(len(threads))
    for pid in pids:
        (memory,) = CriuImage(directory / f"mm-{pid}.img").entries
        _check_limit("vm.max_map_count", len(memory.texts(_MAPPINGS)) + SPARE_MAPPINGS)
