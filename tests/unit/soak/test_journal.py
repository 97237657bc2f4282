# SPDX-License-Identifier: GPL-2.0-or-later
"""The times in the soak's history."""

from __future__ import annotations

import io
import time

from soak.journal import Journal
from soak.node.worker import Worker


def test_a_step_of_the_hosts_clock_moves_no_record(monkeypatch) -> None:
    """The nodes' clocks miss the step, and their failures must still fall within their faults."""
    journal, before = Journal(io.StringIO()), time.time()
    monkeypatch.setattr(time, "time", lambda: before + 10**7)
    journal.begin_fault("crash", 2)
    Worker("published", "host", 0, 1, journal.add).perform(lambda _: None)
    journal.end_faults()
    (fault,), (operation,) = journal.faults, journal.operations
    assert fault.began <= operation.began <= operation.ended <= fault.ended < before + 10**6
