# SPDX-License-Identifier: GPL-2.0-or-later
"""The tables that commands print."""

from __future__ import annotations

import sys

import pytest

from ssi.cli.table import print_table
from ssi.common.textfile import make_printable

HEADINGS = ("PID", "COMMAND")


def test_a_table_shows_what_it_is_given(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(HEADINGS, [(5, "[red]"), (99999, ":+1: " + "x" * 200)], numbers={"PID"}, cut=True)
    assert capsys.readouterr().out.splitlines() == [
        "  PID  COMMAND",
        "    5  [red]",
        "99999  :+1: " + "x" * 200,
    ]


def test_a_terminal_shows_what_it_has_room_for(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("TERM", "xterm")
    rows = [(12345, letter * 200) for letter in ("x", "\u5b57")]
    print_table(HEADINGS, [*rows, (1, "sleep 1000")], cut=True)
    lines = capsys.readouterr().out.splitlines()
    assert lines[1:] == ["12345  " + "x" * 93, "12345  " + "\u5b57" * 46, "1      sleep 1000"]


def test_a_command_is_one_line() -> None:
    assert make_printable("sh -c a\nb\t\x1b[2J \u5b57") == "sh -c a?b??[2J \u5b57"
