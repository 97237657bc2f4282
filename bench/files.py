# SPDX-License-Identifier: GPL-2.0-or-later
"""Small files on the root of two nodes: one node unpacks, the other reads, the first removes."""

from __future__ import annotations

import argparse
import collections

from bench.rows import count_rounds, report
from bench.workshop import running_workshop, time_way

FILES = 3000
MEMORY = "/mnt"
ARCHIVE = f"{MEMORY}/files.tar"
PREPARE = f"""
mount -t tmpfs bench {MEMORY} 2>/dev/null
cd /usr
find include lib share -type f -size -24k | sort | head -n {FILES} | tar -cf {ARCHIVE} -T -
test "$(tar -tf {ARCHIVE} | wc -l)" = {FILES}
"""
UNPACK = f"mkdir tree && tar -xf {ARCHIVE} -C tree"
GREP = "grep -rc include tree"

STEPS = (
    ("tmpfs", 1, MEMORY, UNPACK),
    ("", 1, MEMORY, "rm -rf tree"),
    ("tar", 1, "/root", UNPACK),
    ("first", 2, "/root", GREP),
    ("second", 2, "/root", GREP),
    ("rm", 1, "/root", "rm -rf tree"),
    # A node checks within ten seconds that the other node has freed each removed file.
    ("", 2, "/", "sleep 10; sync"),
)
"""The name, node, directory and command of each step of a round."""


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    took = collections.defaultdict(list)
    with running_workshop() as cluster:
        cluster.run(1, "sh", "-ec", PREPARE)
        for _ in count_rounds(rounds):
            for name, node, directory, command in STEPS:
                took[name].append(time_way(cluster, directory, ("bash", command), node))
    report(f"`tar x` of {FILES} small files", "ms", took["tar"], "the node's tmpfs", took["tmpfs"])
    report("first `grep -r` from another node", "ms", took["first"], "the second", took["second"])
    report("`rm -rf` after that", "ms", took["rm"], "`tar x`", took["tar"])


if __name__ == "__main__":
    main()
