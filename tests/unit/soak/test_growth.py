# SPDX-License-Identifier: GPL-2.0-or-later
"""The soak test tells a leak from a warm-up, and a daemon's own end from a fault."""

from __future__ import annotations

import pytest

from soak import growth
from soak.history import Fault, Sample


def sample(minute, kilobytes=24_000, pid=70, descriptors=55, blocks=195_000):
    return Sample("ssid", 1, 60 * minute, pid, kilobytes, descriptors, blocks)


@pytest.mark.parametrize(("kilobytes", "count"), [(36_000, 0), (44_000, 1)])
def test_a_busy_daemon(kilobytes, count):
    assert len(list(growth.check_memory([sample(0), sample(60, kilobytes)], []))) == count


def test_a_peak_counts_although_the_daemon_has_shrunk_again():
    assert list(growth.check_memory([sample(0), sample(30, 44_000), sample(60)], [])) == [
        "ssid of node1 has grown from 24000 to 44000 KB"
    ]


def test_a_pid_that_repeats_after_a_boot_is_another_process():
    samples = [sample(0), sample(1), sample(3)]
    assert growth.split_lives(samples, [Fault("crash", 1, 100, 120)]) == [samples[:2], samples[2:]]


@pytest.mark.parametrize(
    ("fault", "count"),
    [
        (Fault("ssid", 1, 70, 80), 0),
        (Fault("crash", 1, 70, 80), 0),
        (Fault("ssid", 2, 70, 80), 1),
        (Fault("porter", 1, 70, 80), 1),
        (Fault("ssid", 1, 50, 60), 1),
    ],
)
def test_a_new_daemon_needs_its_own_fault(fault, count):
    assert len(list(growth.check_restarts([sample(1), sample(2, pid=71)], [fault]))) == count


@pytest.mark.parametrize(
    ("after", "count"),
    [
        pytest.param({"kilobytes": 31_000, "descriptors": 65, "blocks": 207_000}, 0, id="no leak"),
        pytest.param({"descriptors": 90}, 1, id="descriptors"),
        pytest.param({"kilobytes": 44_000}, 1, id="a few large buffers"),
        pytest.param({"kilobytes": 28_000, "blocks": 235_000}, 1, id="many small objects"),
    ],
)
def test_an_idle_daemon(after, count):
    assert len(list(growth.check_idle([sample(0)], [sample(60, **after)]))) == count
