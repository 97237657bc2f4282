# SPDX-License-Identifier: GPL-2.0-or-later
"""The progress lines of a build."""

from ssi.cli import progress


def test_progress_is_a_percentage(monkeypatch, capsys):
    monkeypatch.setattr(progress, "EVERY_S", 0)
    lines = progress.TimedLines()
    lines.step("install")
    lines.progress(1, 100)
    assert capsys.readouterr().err.endswith("install: 1% done\n")
    lines.progress(1, 10)
    assert "install: 10% done, about " in capsys.readouterr().err
