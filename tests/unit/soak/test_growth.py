# SPDX-License-Identifier: GPL-2.0-or-later
"""The soak test tells a leak from a warm-up, and a daemon's own end from a fault."""

from __future__ import annotations

import pytest

from soak import growth
from soak.history import Fault, Sample


def sample(minute, kilobytes=24_000, pid=70, descriptors=55):
    return Sample("ssid", 1, 60 * minute, pid, kilobytes, descriptors)


@pytest.mark.parametrize(
    ("size", "minutes", "count"),
    [
        pytest.param(lambda m: 24_000 + 40 * m, 80, 1, id="a slow leak"),
        pytest.param(lambda m: 24_000 + 40 * m + 9000 * (m % 3), 80, 1, id="a leak below peaks"),
        pytest.param(lambda m: 24_000 + 30_000 * m, 3, 1, id="a fast leak"),
        pytest.param(lambda m: 24_000 + 500 * min(m, 20), 80, 0, id="a warm-up"),
        pytest.param(lambda m: 24_000 + 1500 * m, 10, 0, id="a warm-up under way"),
        pytest.param(lambda m: 24_000 + 9000 * (m > 50), 80, 0, id="one step"),
        pytest.param(lambda m: 24_000 + 33 * m, 62, 1, id="2 MB in an hour"),
        pytest.param(
            lambda m: 24_000 + 100 * min(m, 28) + 940 * (m > 35), 62, 0, id="a warm-up, then a step"
        ),
    ],
)
def test_memory(size, minutes, count):
    samples = [sample(minute, size(minute)) for minute in range(minutes)]
    assert len(list(growth.check_memory(samples, []))) == count


def test_fewer_samples_on_a_slow_host_are_no_leak():
    """The size rises and falls all the time, so few samples are unlikely to include a low one."""
    often = [sample(n / 3, 24_000 + 1000 * (n % 7)) for n in range(120)]
    rarely = [sample(45, 26_000), sample(50, 29_000), sample(56, 27_000), sample(62, 28_000)]
    assert not list(growth.check_memory([*often, *rarely], []))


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
    ("descriptors", "kilobytes", "count"), [(65, 26_000, 0), (90, 24_000, 1), (55, 32_000, 1)]
)
def test_an_idle_daemon(descriptors, kilobytes, count):
    after = [sample(9, kilobytes, descriptors=descriptors)]
    assert len(list(growth.check_idle([sample(0)], after))) == count
