# SPDX-License-Identifier: GPL-2.0-or-later
"""The cost of `longjob`'s undo log: changes to files inside a long job, and outside of one.

One program makes each kind of change to many small files of the root, on node 1 of two.
"""

from __future__ import annotations

import argparse
import collections
import json

from bench.rows import count_rounds, report
from bench.setting import running
from support.clusters import Cluster

FILES = 200

PREPARE = f"""
rm -rf /root/bench; mkdir /root/bench; cd /root/bench
for number in $(seq {FILES}); do echo old >old$number; echo old >gone$number; done; sync
"""

CHANGE = f"""
import json, os, time
def write(name, mode):
    with open(name, mode) as file:
        file.write("new")
changes = {{
    "create a file": lambda number: write(f"new{{number}}", "w"),
    "overwrite an older file": lambda number: write(f"old{{number}}", "r+"),
    "remove an older file": lambda number: os.unlink(f"gone{{number}}"),
    "append to a file": lambda number: write("log", "a"),
}}
took = {{}}
for name, change in changes.items():
    start = time.perf_counter()
    for number in range({FILES}):
        change(number + 1)
    took[name] = (time.perf_counter() - start) / {FILES}
print(json.dumps(took))
"""

PLAIN = 'python3 -c "$0"'
IN_JOB = f"longjob job {PLAIN} </dev/null >&2; longjob --wait job; cat job/output"


def measure(cluster: Cluster, script: str) -> dict[str, float]:
    """Return the seconds of one change of each kind."""
    took: dict[str, float] = json.loads(cluster.run(1, "sh", "-ec", PREPARE + script, CHANGE))
    return took


def main() -> None:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    found: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
    with running(2) as cluster:
        for _ in count_rounds(args.rounds):
            for script in PLAIN, IN_JOB:
                for name, seconds in measure(cluster, script).items():
                    found[name, script].append(seconds)
    for name in dict.fromkeys(name for name, _ in found):
        report(f"in a long job: {name}", "ms", found[name, IN_JOB], "outside", found[name, PLAIN])


if __name__ == "__main__":
    main()
