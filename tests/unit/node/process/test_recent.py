# SPDX-License-Identifier: GPL-2.0-or-later
"""The list of ghosts whose bodies have died with their nodes."""

from ssi.node.process import losses
from ssi.node.process.losses import Losses


def test_the_list_outlives_ssid(tmp_path):
    for pid in 7, 8:
        Losses(tmp_path / "lost").add(pid, 100)
    found = Losses(tmp_path / "lost")
    assert [pid for pid in range(10) if found.has(pid, 100)] == [7, 8]
    assert not found.has(7, 101), "a later process with the same PID"


def test_the_oldest_are_forgotten(tmp_path, monkeypatch):
    monkeypatch.setattr(losses, "MOST", 3)
    for pid in range(1, 10):
        Losses(tmp_path / "lost").add(pid, 100)
    found = Losses(tmp_path / "lost")
    assert all(found.has(pid, 100) for pid in (7, 8, 9))
    assert not found.has(1, 100)
