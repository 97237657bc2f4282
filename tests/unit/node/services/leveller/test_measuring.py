# SPDX-License-Identifier: GPL-2.0-or-later
"""A node's load, measured on this machine."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from ssi.node.services.leveller import measuring
from ssi.node.services.leveller.measuring import Meter, describe, parse_busy, parse_meminfo

TIMEOUT_S = 20


@pytest.fixture
def meter(monkeypatch: pytest.MonkeyPatch) -> Iterator[Meter]:
    """Yield a meter that looks at all processes here."""
    monkeypatch.setattr(measuring, "RANGE", 2)
    meter = Meter(0)
    yield meter
    meter.close()


@pytest.fixture
def burning() -> Iterator[int]:
    """Yield a process that only computes."""
    with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as process:
        yield process.pid
        process.kill()


def look_until_seen(meter: Meter, pid: int) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while pid not in meter.processes or meter.processes[pid].ran_s < 0.5:
        assert time.monotonic() < deadline
        time.sleep(0.05)
        meter.look(())


def test_who_computes_wants_a_cpu(meter: Meter, burning: int) -> None:
    with subprocess.Popen(["sleep", "60"]) as sleeper:
        look_until_seen(meter, burning)
        assert meter.processes[burning].wanted > 0.9
        assert meter.processes[sleeper.pid].wanted < 0.1
        assert meter.load.wanted > 0.9
        sleeper.kill()
    job = describe(meter.processes[burning], time.monotonic(), None)
    assert job.ran_s >= 0.5
    assert not job.has_moved


def test_who_has_ended_or_is_hidden_is_forgotten(meter: Meter, burning: int) -> None:
    look_until_seen(meter, burning)
    meter.look({burning})
    assert burning not in meter.processes


def test_a_glance_sees_the_starts_and_ends_since_the_last_look(meter, burning):
    look_until_seen(meter, burning)
    with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as process:
        meter.glance(())
        assert meter.processes[process.pid].is_running
        process.kill()
    meter.glance(())
    assert process.pid not in meter.processes
    assert meter.processes[burning].is_running


def test_a_guests_load_includes_its_descendants(meter, monkeypatch):
    script = "while :; do :; done & echo $!; wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as guest:
        child = int(guest.stdout.readline())
        monkeypatch.setattr(measuring, "origin_of", lambda pid: int(pid == guest.pid))
        try:
            look_until_seen(meter, child)
        finally:
            os.kill(child, signal.SIGKILL)
    [(pid, part)] = meter.load.guests
    assert pid == guest.pid
    assert part > 0.9
    assert meter.processes[child].is_worker
    assert not meter.processes[guest.pid].is_worker


def test_reads_what_the_kernel_says() -> None:
    text = "MemTotal:  204800 kB\nMemFree:  1 kB\nMemAvailable:  102400 kB\nBuffers: 1 kB\n"
    assert parse_meminfo(text) == (200, 100)
    assert parse_meminfo(f"{text}SwapTotal: 65536 kB\nSwapFree: 45056 kB\n") == (200, 80)
    assert parse_busy("cpu  10 1 5 80 4 0 0 0 0 0\ncpu0 1\n") == (16, 100)
