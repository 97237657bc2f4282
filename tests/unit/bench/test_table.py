# SPDX-License-Identifier: GPL-2.0-or-later
"""`make bench`'s driver, with benches that measure nothing."""

from __future__ import annotations

import importlib
import shutil
import subprocess

import pytest

from ssi.host.paths import TOP

REPORT = "from bench import rows\nrows.report('a call', 'ms', [1, 4, 9], 'TCP', [2, 1, 3])\n"
ROW = "| a call | 4000 ms | TCP | 2000 ms | 3 |"


class Checkout:
    """A repository whose figures have the benches `one` and `two`, and whose sizes have `size`."""

    def __init__(self, top):
        self.top = top
        self.page = top / "bench/figures.md"
        (top / "bench").mkdir()
        self.page.write_text("old")
        for name in "__init__.py", "rows.py":
            shutil.copy(TOP / "bench" / name, top / "bench")
        for name in "one", "two", "size":
            self.write(name, REPORT)
        self.git("init")
        self.git("add", ".")
        self.git("commit", "-m", "first")

    def git(self, *words):
        argv = ["git", "-c", "user.name=A", "-c", "user.email=a@example.org", *words]
        subprocess.run(argv, cwd=self.top, check=True, capture_output=True)

    def write(self, name, script):
        (self.top / f"bench/{name}.py").write_text(script)

    def read_rows(self, name):
        section = self.page.read_text().split(f"## Title (`{name}`)\n\nText.\n\n")[1]
        return section.partition("\n\n")[0].splitlines()[2:]

    def run(self, *only, limit=None, timeout_s=60):
        goals = importlib.import_module("bench.goals")
        goal = goals.Goal("a call", "TCP", **(limit or {"most": 3}))
        benches = [goals.Bench(name, [goal], "-x 1", timeout_s) for name in ("one", "two", "size")]
        methods = {bench.name: goals.Method("Title", "Text.") for bench in benches}
        tables = [
            goals.Table("figures", "Figures", "", benches[:2], methods),
            goals.Table("sizes", "Sizes", "", benches[2:], methods),
        ]
        return importlib.import_module("bench.table").main(only, self.top, tables)


@pytest.fixture(autouse=True)
def _find_benches(monkeypatch):
    monkeypatch.syspath_prepend(TOP)


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


@pytest.mark.parametrize(
    ("limit", "cells"),
    [
        ({"most": 3}, "≤ 3 | met"),
        ({"most": 2.9}, "≤ 2.9 | **missed**"),
        ({"least": 3}, "≥ 3 | met"),
        ({"least": 3.1}, "≥ 3.1 | **missed**"),
        ({"most": 3000, "of": "ours"}, "value ≤ 3000 ms | **missed**"),
        ({"most": 3000, "of": "difference"}, "difference ≤ 3000 ms | met"),
        ({"most": 1000, "of": "difference"}, "difference ≤ 1000 ms | **missed**"),
        ({"most": None}, " | "),
    ],
)
def test_table_has_the_rows_of_its_goals_and_marks_a_miss(checkout, limit, cells):
    checkout.write("one", REPORT.replace("TCP", "UDP") + REPORT + "rows.fail_goal('slow')")
    checkout.write("two", REPORT + "import sys\nassert sys.argv[1:] == ['-x', '1']")
    assert checkout.run(limit=limit) == 0
    for name in "one", "two":
        assert checkout.read_rows(name) == [f"{ROW} {cells} |"]


@pytest.mark.parametrize(("status", "failure"), [(1, "exit status 1"), (0, "no rows")])
def test_failed_bench_spares_the_others_and_is_repeated_alone(checkout, status, failure):
    checkout.write("one", f"import os\nif not os.path.exists('luck'): exit({status})\n{REPORT}")
    assert checkout.run() == 1
    page = checkout.page.read_text()
    assert f"- `one` failed: {failure}." in page
    assert checkout.read_rows("one") == ["| a call |  | TCP |  |  | ≤ 3 | **not measured** |"]
    assert checkout.read_rows("two") == [f"{ROW} ≤ 3 | met |"]
    assert checkout.run("two") == 1
    (checkout.top / "luck").touch()
    assert checkout.run("one") == 0
    assert checkout.page.read_text().count(f"{ROW} ≤ 3 | met") == 2


@pytest.mark.parametrize("commits", [False, True])
def test_partial_run_of_other_code_leaves_the_page(checkout, commits):
    checkout.write("one", f"{REPORT}# changed")
    checkout.run()
    before = checkout.page.read_text()
    checkout.write("one", REPORT.replace("4", "5"))
    if commits:
        checkout.git("commit", "-am", "second")
    assert checkout.run("one") == 0
    assert checkout.page.read_text() == before
    assert checkout.run("two") == 0
    assert "5000 ms" in checkout.page.read_text()


def test_change_during_the_run_costs_the_later_rows(checkout):
    checkout.write("two", f"{REPORT}open('bench/one.py', 'w').close()")
    assert checkout.run() == 1
    assert "- `two` failed: the checkout has changed." in checkout.page.read_text()
    assert checkout.page.read_text().count(ROW) == 1


def test_sizes_have_their_own_page(checkout):
    assert checkout.run("size") == 0
    assert checkout.page.read_text() == "old"
    assert ROW in checkout.page.with_name("sizes.md").read_text()


def test_hanging_bench_is_ended_and_its_rows_are_marked(checkout):
    checkout.write("one", f"{REPORT}import signal\nsignal.pause()\n")
    assert checkout.run(timeout_s=5) == 1
    page = checkout.page.read_text()
    assert "- `one` failed: no end within 5 s." in page
    assert checkout.read_rows("one") == [f"{ROW} ≤ 3 | **failed** |"]


def test_unknown_bench_is_refused(checkout, capsys):
    with pytest.raises(SystemExit, match="2"):
        checkout.run("three")
    assert "no benchmark three; choose from one, two, size" in capsys.readouterr().err
    assert checkout.page.read_text() == "old"


def test_each_figure_has_a_goal_and_a_bench_that_imports():
    for bench in importlib.import_module("bench.goals").FIGURES.benches:
        assert importlib.import_module(f"bench.{bench.name}").main
        without = [goal.what for goal in bench.goals if not goal.render("")]
        if bench.name == "replay":  # only an idle hour has a goal; the others tell what to expect
            without = [one for one in without if one.startswith("3 standalone nodes, idle")]
        assert not without


@pytest.mark.parametrize("name", ["FIGURES", "SIZES"])
def test_page_has_the_labels_and_descriptions_of_the_source(name):
    table = getattr(importlib.import_module("bench.goals"), name)
    assert {bench.name for bench in table.benches} <= set(table.methods)
    goals = {bench.name: bench.goals for bench in table.benches}
    _, *sections = (TOP / f"bench/{table.name}.md").read_text().split("\n## ")
    assert sections
    for section in sections:
        heading, text, rows = section.split("\n\n")
        bench = heading.split("`")[-2]
        assert text == table.methods[bench].text.strip()
        for row in rows.splitlines()[2:]:
            _, what, _, baseline, *_ = map(str.strip, row.split("|"))
            assert any(goal.matches(what, baseline) for goal in goals[bench]), row
