# SPDX-License-Identifier: GPL-2.0-or-later
"""Adds the remains of unsynced appends to a crashed node's data disk.

ssi.node.services.testbed.tails collects the appends, and decides what remains of each.
"""

from __future__ import annotations

import io
import shlex
from collections.abc import Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.hostmessages import FileTail, NodeFaults
from ssi.host.cluster.disks.scripts import FIRST, run_script
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.nodes.specs import Disk
from ssi.host.replay.settings import Replay

DEADLINE_S = 120
PROGRAM = """\
import sys
sys.path.insert(0, "/usr/lib/ssi")
from ssi.node.services.testbed.tails import main
main(*sys.argv[1:])
"""


def restore_tails(
    place: ClusterPlace,
    node: int,
    tails: Sequence[FileTail],
    faults: NodeFaults,
    images: tuple[Path, Path],
    lock: int,
    replay: Replay | None,
) -> None:
    """Change the disk of a dead node, in a kernel with these `images`; raises SsiError."""
    argv = "python3", "-IS", "-c", PROGRAM, "/sysroot", str(faults.tear_seed), faults.tear_tail
    lines = b"".join(map(wire.encode, tails)).decode()
    script = f"mount -t ext4 -o noatime {FIRST} /sysroot\n{shlex.join(argv)} <<'END'\n{lines}END\n"
    disks, errors = [Disk(place.data(node))], io.StringIO()
    log = place.logs / f"node{node}.maintenance"
    if run_script(
        place,
        script,
        disks,
        held=[lock],
        remarks=errors,
        log=log,
        images=images,
        deadline_s=DEADLINE_S,
        replay=replay,
    ):
        raise SsiError(f"cannot tear the appends of node{node}: {errors.getvalue().strip()}")
