# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs the benches one after the other, and writes their rows to bench/figures.md.

Each bench's last result stays in build/bench. A run of some benches replaces only their results,
and the page names each run that has a part in the table.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from bench.rows import VARIABLE, Row, format_figure, say
from ssi.host.paths import TOP

BENCHES = (
    "start",
    "recovery",
    "idle",
    "modes",
    "network",
    "ics",
    "streams",
    "coherence",
    "operations",
    "ps",
    "move",
    "connections",
    "address",
    "localhost",
    "levelling",
    "building",
    "jobs",
    "files",
    "size",
    "protocols",
    "testbed",
    "roots",
)
RESULTS = TOP / "build/bench"
PAGE = TOP / "bench/figures.md"
TIMEOUT_S = 2400

HEAD = """\
# Figures

`make bench` writes this page; [README.md](README.md) has the method.
The ratio is ours divided by the baseline: less is better for a time or a cost,
and more for a rate.
"""
COLUMNS = "| measured | ours | baseline | its value | ratio | bench |\n|---|--:|---|--:|--:|---|"


class Result(NamedTuple):
    """One run of one bench."""

    run: str
    """Date, commit, machine and load."""
    seconds: float
    failure: str
    rows: list[Row]


def describe_run() -> str:
    """Return the date, the commit, the machine, and its load before the benches."""

    def git(*words: str) -> str:
        argv = ["git", *words]
        return subprocess.run(argv, cwd=TOP, capture_output=True, text=True, check=False).stdout

    commit = git("rev-parse", "--short", "HEAD").strip() or "unknown"
    if git("status", "--porcelain", "--untracked-files=no", "--", ".", f":!{PAGE}"):
        commit += " with changes"
    cpus = Path("/proc/cpuinfo").read_text()
    model = re.findall(r"^model name\s*: (.*)", cpus, re.MULTILINE)[0]
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    machine = "virtual machine" if " hypervisor" in cpus else "machine"
    return (
        f"{time.strftime('%Y-%m-%d %H:%M UTC', time.gmtime())}, commit {commit}, on a "
        f"{machine} with {len(os.sched_getaffinity(0))} cores "
        f"({model}), {memory:.0f} GiB and {platform.freedesktop_os_release()['PRETTY_NAME']}; "
        f"load {os.getloadavg()[0]:.1f} at the start"
    )


def run_bench(name: str, run: str) -> Result:
    """Run a bench; a bench that fails keeps the rows that it has reported."""
    began = time.monotonic()
    with tempfile.NamedTemporaryFile("r") as file:
        argv = [sys.executable, "-m", f"bench.{name}"]
        with subprocess.Popen(argv, cwd=TOP, env={**os.environ, VARIABLE: file.name}) as bench:
            try:
                failure = f"exit status {bench.returncode}" if bench.wait(TIMEOUT_S) else ""
            except subprocess.TimeoutExpired:
                bench.terminate()  # the bench removes its cluster
                failure = f"no end within {TIMEOUT_S} s"
        rows = [Row(*json.loads(line)) for line in file]
    return Result(run, time.monotonic() - began, failure or ("" if rows else "no rows"), rows)


def read_results() -> dict[str, Result]:
    """Return the stored results, in the table's order."""
    results = {}
    for name in BENCHES:
        if (path := RESULTS / f"{name}.json").exists():
            run, seconds, failure, rows = json.loads(path.read_text())
            results[name] = Result(run, seconds, failure, [Row(*row) for row in rows])
    return results


def _list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def render(results: Mapping[str, Result]) -> str:
    """Return the page: the runs, the failed and the missing benches, and the table."""
    lines = [HEAD]
    for run in sorted({result.run for result in results.values()}):
        names = [name for name, result in results.items() if result.run == run]
        minutes = sum(results[name].seconds for name in names) / 60
        which = "All benches" if len(names) == len(BENCHES) else _list(names)
        lines.append(f"- {which} ran in {minutes:.1f} minutes: {run}.")
    lines += [f"- `{name}` failed: {one.failure}." for name, one in results.items() if one.failure]
    if missing := [name for name in BENCHES if name not in results]:
        lines.append(f"- Not run: {_list(missing)}.")
    lines += ["", COLUMNS]
    for name, result in results.items():
        for row in result.rows:
            ours, theirs = (f"{format_figure(one)} {row.unit}" for one in (row.ours, row.theirs))
            bench = f"`{name}`, failed" if result.failure else f"`{name}`"
            cells = row.what, ours, row.baseline, theirs, format_figure(row.ratio), bench
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def main(argv: Sequence[str] | None = None) -> int:
    """Run the benches; return 1 if the table has a failed bench."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", metavar="BENCH", help="default: all, for a new table")
    only = parser.parse_args(argv).only
    if unknown := [name for name in only if name not in BENCHES]:
        parser.error(f"the table has no bench {unknown[0]}; choose from {', '.join(BENCHES)}")
    if not only:
        shutil.rmtree(RESULTS, ignore_errors=True)
    RESULTS.mkdir(parents=True, exist_ok=True)
    run = describe_run()
    for name in only or BENCHES:
        say(f"== {name}")
        result = run_bench(name, run)
        say(f"== {name}: {result.failure or 'done'}, {result.seconds:.0f} s")
        (RESULTS / f"{name}.json").write_text(json.dumps(result))
        PAGE.write_text(render(read_results()))
    failures = {name: result.failure for name, result in read_results().items() if result.failure}
    for name, failure in failures.items():
        say(f"{name} has failed ({failure}); `make bench ONLY={name}` repeats it")
    say(f"the table is in {PAGE}")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
