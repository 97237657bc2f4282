# SPDX-License-Identifier: GPL-2.0-or-later
"""`make test-all`: runs the parts of tests/parts.toml, except the files that have passed."""

from __future__ import annotations

import argparse
import dataclasses
import os
import subprocess
import sys
import tomllib

from ssi.host.packages import LIST
from ssi.host.paths import TOP
from support.results import ask_git, name_commit, read_results, write_durations

RESULTS = TOP / "build/test-results"
PYTHON = sys.executable, "-P", "-m"
OF_MAKE = {"PYTHONPATH", "MAKEFLAGS"}
"""These variables are for this script, and not for the tests."""


@dataclasses.dataclass
class Part:
    name: str
    files: list[str]
    alone: bool = False
    root: bool = False
    machines: bool = False
    driver: str = ""
    again: list[str] = dataclasses.field(default_factory=list)
    """The files of other parts that this part runs with its driver."""
    short: bool = False
    variables: dict[str, str] = dataclasses.field(default_factory=dict)

    @property
    def record(self):
        """The file with the part's results. A test that runs again has a result of its own."""
        return RESULTS.with_name(f"{RESULTS.name}-{self.name}") if self.driver else RESULTS

    @property
    def all_files(self):
        return [*self.files, *self.again]


def find_files(patterns, *, short=False):
    """Return the files that match; with `short`, only those that have a test of `make test`."""
    paths = {path for one in patterns.split() for path in TOP.glob(f"tests/{one}.py")}
    tests = (path for path in sorted(paths) if path.name.startswith("test_"))
    chosen = (path for path in tests if not short or "mark.short" in path.read_text())
    return [str(path.relative_to(TOP)) for path in chosen]


def read_parts():
    """Return the parts. A file belongs to the first part that has a pattern for it."""
    taken, parts = set(), []
    for name, table in tomllib.loads((TOP / "tests/parts.toml").read_text()).items():
        files = [file for file in find_files(table.pop("files", "")) if file not in taken]
        taken.update(files)
        again = find_files(table.pop("again", ""), short=table.get("short", False))
        parts.append(Part(name, files, again=again, **table))
    return parts


def list_commits(since):
    """Return the commits on which a pass counts: this one, and all from `since` on."""
    if not since:
        return {name_commit()}
    if not (first := ask_git("rev-parse", "--quiet", "--verify", f"{since}^{{commit}}")):
        sys.exit(f"SINCE={since} is no commit")
    later = ask_git("rev-list", f"{first}..HEAD").split()
    return {name_commit(), *(commit[:8] for commit in (first, *later))}


def list_open(part, results, commits):
    """Return the part's files that have not passed on one of `commits`."""
    passed = {
        file for file, one in results.items() if not one["failed"] and one["commit"] in commits
    }
    return [file for file in part.all_files if file not in passed]


def describe(part, results):
    known = [results[file] for file in part.all_files if file in results]
    if not known:
        return "not run"
    if failed := [one for one in known if one["failed"]]:
        return "FAILED: " + ", ".join(f"{one['file']} on {one['commit']}" for one in failed)
    commits = ", ".join(sorted({one["commit"] for one in known}))
    if len(known) < len(part.all_files):
        return f"unfinished: {len(known)} of {len(part.all_files)} files have passed on {commits}"
    skipped = sum(len(one["skipped"]) for one in known)
    passed = sum(len(one["seconds"]) for one in known) - skipped
    if skipped and not passed:
        return f"not tested: all {skipped} tests were skipped on {commits}"
    return f"passed on {commits}: {passed} tests" + (f", and {skipped} skipped" if skipped else "")


def run_part(part, files, workers):
    """Run these files of the part; return whether all have passed."""
    print(f"\nPart {part.name}: {len(files)} of {len(part.all_files)} files", flush=True)
    if part.root and os.getuid() != 0:
        print(f"The part needs root: sudo make test-all PART={part.name}")
        return False
    options = [f"--results={part.record}", *(["--short"] if part.short else [])]
    environment = {name: value for name, value in os.environ.items() if name not in OF_MAKE}
    if part.driver:
        subprocess.run([TOP / "tools/install-packages", LIST, part.driver], check=True)
        subprocess.run([TOP / "bin/ssi", "build", "kernel", "--driver", part.driver], check=True)
        if part.variables.get("TEST_KERNEL") == "debug":
            subprocess.run([*PYTHON, "support.debugkernel", part.driver], check=True)
        environment |= {"TEST_DRIVER": part.driver, **part.variables}
        workers = max(1, workers // 2)  # these nodes compute more than they wait
    if part.machines:
        subprocess.run([TOP / "tools/install-packages", LIST, "machines"], check=True)
        options.append("--exitfirst")  # each test needs the machines as the test before left them
    elif not part.alone:
        options += [f"-n{min(workers, len(files))}", "--dist=loadfile", "--no-loadscope-reorder"]
    argv = [*PYTHON, "pytest", *options, *files]
    pytest = subprocess.Popen(argv, cwd=TOP, env=environment)
    try:
        return pytest.wait() == 0
    finally:
        pytest.wait()  # after Ctrl-C, the fixtures end their clusters


def join_parts(parts):
    """Join the parts that can share workers, so that no CPU waits for a part's longest file."""
    apart = [part for part in parts if part.alone or part.root or part.driver]
    sharing = [part for part in parts if part not in apart]
    files = [file for part in sharing for file in part.files]
    return [Part(", ".join(part.name for part in sharing), files), *apart]


def run_parts(parts, commits, workers):
    has_passed = True
    for part in join_parts(parts):
        if files := list_open(part, read_results(part.record), commits):
            has_passed &= run_part(part, files, workers)
    return has_passed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=("run", "status", "durations"))
    parser.add_argument("names", nargs="*")
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--since", default="")
    args = parser.parse_intermixed_args()
    parts = {part.name: part for part in read_parts()}
    if unknown := set(args.names) - parts.keys():
        sys.exit(f"no part is called {min(unknown)}; the parts are: {', '.join(parts)}")
    status = 0
    if args.action == "durations":
        write_durations(read_results(RESULTS))
    elif args.action == "run":
        chosen = [parts[name] for name in args.names or parts]
        try:
            status = 0 if run_parts(chosen, list_commits(args.since), args.workers) else 1
        except KeyboardInterrupt:
            status = 130
    print(f"\nThis is {name_commit()}.")
    for part in parts.values():
        print(f"{part.name:16} {describe(part, read_results(part.record))}")
    return status


if __name__ == "__main__":
    sys.exit(main())
