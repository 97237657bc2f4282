# SPDX-License-Identifier: GPL-2.0-or-later
"""Time `make demo` in a new clone with an empty cache.

The baseline is the first of the given commits. The later commits are compared with it, and so is
the last commit with the images of `--images`.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.rows import report
from ssi.host.paths import TOP


def time_demo(commit: str, images: Path | None = None) -> float:
    """Return the seconds of `make demo` in a new clone."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as home:
        clone = Path(home, "clone")
        subprocess.run(["git", "clone", "-q", TOP, clone], check=True)
        subprocess.run(["git", "checkout", "-q", commit], cwd=clone, check=True)
        environment = {
            **os.environ,
            "XDG_CACHE_HOME": f"{home}/cache",
            "SSI_IMAGES": str(images or ""),
        }
        os.sync()
        began = time.monotonic()
        subprocess.run(["make", "demo"], cwd=clone, env=environment, stdout=sys.stderr, check=True)
        return time.monotonic() - began


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commits", nargs="*", default=["HEAD"], metavar="COMMIT")
    parser.add_argument("--images", type=Path, help="a directory from `make package`")
    args = parser.parse_args()
    if args.images and not args.images.is_dir():
        parser.error(f"{args.images} is missing: run `make package`")
    first, *later = args.commits
    baseline = time_demo(first)
    print(f"make demo at {first} takes {baseline:.0f} s", flush=True)
    for commit in later:
        report(f"make demo at {commit}", "s", [time_demo(commit)], first, [baseline])
    if args.images:
        supplied = time_demo(args.commits[-1], args.images.absolute())
        report("make demo with SSI_IMAGES", "s", [supplied], first, [baseline])


if __name__ == "__main__":
    main()
