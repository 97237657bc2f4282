# SPDX-License-Identifier: GPL-2.0-or-later
"""The directory of an arrival's images."""

import os

from ssi.node.migration.memory import capacity


def test_the_statistics_of_an_ending_criu_do_not_stay(tmp_path, monkeypatch):
    def rmdir_late(path, **_):
        monkeypatch.undo()
        (images / "stats-restore").touch()
        path.rmdir()

    images = tmp_path / "images"
    images.mkdir()
    monkeypatch.setattr(os, "rmdir", rmdir_late)
    capacity.remove(images)
    assert not images.exists()
