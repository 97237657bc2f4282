# SPDX-License-Identifier: GPL-2.0-or-later
"""`make bench`'s driver, with benches that measure nothing."""

from __future__ import annotations

import importlib
import shutil

import pytest

from ssi.host.paths import TOP

REPORT = "from bench.rows import report\nreport('a call', 'ms', [1, 4, 9], 'TCP', [2, 1, 3])\n"
ROW = "| a call | 4000 ms | TCP | 2000 ms | 3 |"


@pytest.fixture
def table(tmp_path, monkeypatch):
    """The driver in a checkout with the benches `one` and `two`."""
    monkeypatch.syspath_prepend(TOP)
    table = importlib.import_module("bench.table")
    (tmp_path / "bench").mkdir()
    for name in "__init__.py", "rows.py":
        shutil.copy(TOP / "bench" / name, tmp_path / "bench")
    for name in "one", "two":
        (tmp_path / f"bench/{name}.py").write_text(REPORT)
    monkeypatch.setattr(table, "BENCHES", ("one", "two"))
    monkeypatch.setattr(table, "TOP", tmp_path)
    monkeypatch.setattr(table, "RESULTS", tmp_path / "results")
    monkeypatch.setattr(table, "PAGE", tmp_path / "figures.md")
    return table


def test_one_run_gives_one_table(table):
    with (table.TOP / "bench/one.py").open("a") as file:
        file.write("report('a detail', 's', [1], 'TCP', [1], in_table=False)\n")
    assert table.main([]) == 0
    page = table.PAGE.read_text()
    assert "- All benches ran in" in page
    assert page.endswith(f"--|\n{ROW} `one` |\n{ROW} `two` |\n")


@pytest.mark.parametrize(
    ("script", "failure"),
    [("raise SystemExit('a write is lost')", "exit status 1"), ("", "no rows")],
)
def test_failed_bench_spares_the_others_and_is_repeated_alone(table, monkeypatch, script, failure):
    (table.TOP / "bench/one.py").write_text(script)
    assert table.main([]) == 1
    assert f"- `one` failed: {failure}." in table.PAGE.read_text()
    assert table.main(["two"]) == 1
    (table.TOP / "bench/one.py").write_text(REPORT)
    monkeypatch.setattr(table, "describe_run", lambda: "another day")
    assert table.main(["one"]) == 0
    page = table.PAGE.read_text()
    assert "- `one` ran in 0.0 minutes: another day." in page
    assert "- `two` ran in" in page
    assert "failed" not in page
    assert page.count(ROW) == 2


def test_hanging_bench_is_ended_and_its_rows_are_marked(table, monkeypatch):
    (table.TOP / "bench/one.py").write_text(f"{REPORT}import signal\nsignal.pause()\n")
    monkeypatch.setattr(table, "TIMEOUT_S", 5)
    assert table.main(["one"]) == 1
    page = table.PAGE.read_text()
    assert "- `one` failed: no end within 5 s.\n- Not run: `two`." in page
    assert f"{ROW} `one`, failed |" in page


def test_unknown_bench_is_refused(table, capsys):
    with pytest.raises(SystemExit, match="2"):
        table.main(["three"])
    assert "no bench three; choose from one, two" in capsys.readouterr().err
    assert not table.PAGE.exists()
