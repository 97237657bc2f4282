# SPDX-License-Identifier: GPL-2.0-or-later
"""Time the first `ssi start` of an installed wheel, compared with mmdebstrap.

Both start with an empty cache, and install the same packages from the host's mirror. mmdebstrap
needs root, or user namespaces and subordinate IDs.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.rows import count_rounds, fail_goal, median_ratio, report, say
from ssi.host.build.mirrors import find_mirror, find_security, read_acquire_options
from ssi.host.build.options import SUITE
from ssi.host.build.recipe import read_recipe
from ssi.host.paths import TOP

MOST_RATIO = 2


def time_command(argv: Sequence[str | Path], cwd: Path, variables: Mapping[str, str]) -> float:
    """Return the seconds that a command takes."""
    os.sync()
    began = time.monotonic()
    subprocess.run(argv, cwd=cwd, env={**os.environ, **variables}, stdout=sys.stderr, check=True)
    return time.monotonic() - began


def install_wheel(work: Path, wheel: Path | None) -> Path:
    """Install the wheel, or a new one of this checkout; return the command `ssi`."""
    if not wheel:
        package = sys.executable, "-P", TOP / "tools/package.py", work, "--no-symbols"
        time_command(package, TOP, {"PYTHONPATH": f"{TOP}/src:{TOP}"})
        [wheel] = work.glob("*.whl")
    subprocess.run([sys.executable, "-m", "venv", work / "venv"], check=True)
    subprocess.run([work / "venv/bin/pip", "-q", "install", wheel], check=True)
    return work / "venv/bin/ssi"


def time_first_start(ssi: Path, work: Path) -> float:
    """Return the seconds until three nodes are up."""
    with tempfile.TemporaryDirectory(dir=work) as name:
        home = Path(name)
        variables = {
            "PYTHONPATH": "",
            "XDG_CACHE_HOME": str(home / "cache"),
            "XDG_STATE_HOME": str(home / "state"),
            "XDG_RUNTIME_DIR": name,
        }
        start = "start", "3", "--console=none", f"--owner={os.getpid()}"
        seconds = time_command([ssi, *start], home, variables)
        time_command([ssi, "stop"], home, variables)
    return seconds


def time_mmdebstrap(work: Path) -> float:
    """Return the seconds for the default root's packages, without the files that it leaves out."""
    recipe, mirror, security = read_recipe(None), find_mirror(), find_security()
    sources = [(mirror, SUITE), (mirror, f"{SUITE}-updates")]
    sources += [(security, f"{SUITE}-security")] if security else []
    lines = []
    for source, suite in sources:
        (key := work / f"{suite}.asc").write_text(source.key)
        lines.append(source.line(suite, key))
    options = [
        "--quiet",
        "--variant=minbase",
        "--format=null",
        f"--include={','.join(recipe.packages(SUITE, ()))}",
        *(f"--aptopt={line}" for line in read_acquire_options()),
        *(f"--dpkgopt=path-exclude={pattern}" for pattern in recipe.leave_out),
        *(f"--dpkgopt=path-include={pattern}" for pattern in recipe.keep),
    ]
    return time_command(["mmdebstrap", *options, SUITE, "/dev/null", *lines], work, {})


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--wheel", type=Path, help="default: a new wheel of this checkout")
    parser.add_argument("--rounds", type=int, default=1)
    args = parser.parse_args()
    ours, theirs = [], []
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        work = Path(name)
        work.chmod(0o755)  # apt reads the keys as another user
        say("installing the wheel")
        ssi = install_wheel(work, args.wheel)
        for _ in count_rounds(args.rounds):
            ours.append(time_first_start(ssi, work))
            theirs.append(time_mmdebstrap(work))
    report("the wheel's first `ssi start 3`", "s", ours, "mmdebstrap", theirs)
    if median_ratio(ours, theirs) > MOST_RATIO:
        fail_goal(f"the first start takes more than {MOST_RATIO} times as long as mmdebstrap")


if __name__ == "__main__":
    main()
