# SPDX-License-Identifier: GPL-2.0-or-later
"""Collects the logs for a failed test's report."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.tools import BIN
from ssi.host.cluster.answers import ClusterStatus
from ssi.host.cluster.client.job import finish_job, render_tail, start_job
from ssi.host.scripts import read_script_beside

TIMEOUT_S = 15


def has_ssi_failed(status: ClusterStatus) -> bool:
    """Return whether a node was lost unexpectedly, or reports trouble."""
    return bool(status.lost) or any(row.trouble for row in status.nodes)


def list_own_logs(directory: Path) -> Iterator[str]:
    """Yield the end of the supervisor's log, and of each ssid's."""
    for log in sorted(directory.glob("log/*.log")):
        yield log.stem + render_tail(log.read_text(errors="replace"))


def list_programs_logs(control: Path, status: ClusterStatus, nodes: Iterable[int]) -> Iterator[str]:
    """Yield the lines of the tested programs' logs, from the nodes that are up."""
    script = read_script_beside(__file__, "show-logs.sh")
    for node in sorted({*nodes, *status.ready}):
        if status.paused or node not in status.ready:
            yield f"node{node} is not running; use --ssi-keep to keep its disk"
            continue
        files = "files" if node in status.kind.list_systems(status.ready) else ""
        text = "the node does not answer"
        with contextlib.suppress(SsiError, subprocess.TimeoutExpired):
            job = start_job(control, node, [f"{BIN}/sh", "-c", script, "sh", BIN, files])
            text = finish_job(job, timeout=TIMEOUT_S, check=False).stdout
        yield f"node{node}"
        yield from (f"    {line:.300}" for line in text.splitlines() if line)
