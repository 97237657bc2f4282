# SPDX-License-Identifier: GPL-2.0-or-later
"""What the host says about a node's daemon and about its kernel's panic."""

from __future__ import annotations

from ssi.host.cluster.supervisor.health import Health
from ssi.host.cluster.supervisor.livenode import explain_panic


def test_silence_counts_only_for_a_daemon_that_has_reported() -> None:
    health = Health()
    assert not health.explain(1000)
    health.note_heartbeat([], 1000)
    assert not health.explain(1005)
    assert health.explain(1020) == "ssid has not answered for 20 s"


def test_restarts_are_trouble_when_they_repeat_and_are_forgotten() -> None:
    health = Health()
    health.note_restart(0)
    assert not health.explain(1)
    health.note_restart(4)
    assert health.explain(5) == "ssid was restarted 2 times in the last minute"
    assert not health.explain(61)


def test_a_failure_lasts_until_the_next_report_and_cannot_steer_a_terminal() -> None:
    health = Health()
    health.note_heartbeat(["a fails (\x1b[2J)"], 0)
    assert health.explain(1) == "a fails (?[2J)"
    health.note_heartbeat([], 2)
    assert not health.explain(3)


def test_a_panic_for_lack_of_memory_names_node_or_host() -> None:
    assert "`ssi start -m`" in explain_panic("System is deadlocked on memory")
    assert "the host had no memory" in explain_panic("Kernel mode signal 7")
    assert explain_panic("sysrq triggered crash") == "sysrq triggered crash"
