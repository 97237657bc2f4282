#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows `make -j` on all nodes: below bash-ll each compiler starts on the least busy node.

A program of C is built twice, once on one node and once on all, without a change in its Makefile.
"""

from __future__ import annotations

import sys
import time

from showing import PROGRAMS, Showing, read_lines, show

NODES = 3
DIRECTORY = "/srv/project"
MAKE = f"make -s -C {DIRECTORY} clean && time make -s -C {DIRECTORY} -j$(nproc) && {DIRECTORY}/sum"


def build(showing: Showing, shell: str) -> float:
    """Build the program from `shell`; return how long that took."""
    begin = time.monotonic()
    showing.node(1, shell, "-c", MAKE)
    return time.monotonic() - begin


def play(showing: Showing) -> None:
    """Run the example."""
    showing.title("A program of twelve files")
    showing.start(NODES, "-m", "512")
    showing.install("gcc", "libc6-dev", "make")
    showing.copy(f"{PROGRAMS}/project.py", f"{PROGRAMS}/compilers.py", "1:/srv")
    showing.node(1, "/srv/project.py", DIRECTORY)

    showing.title("Built by a shell, on one node")
    alone_s = build(showing, "bash")

    showing.title("Built by bash-ll, on all")
    compilers = showing.begin(2, "/srv/compilers.py")
    together_s = build(showing, "bash-ll")
    showing.finish(compilers)
    showing.check(len(read_lines(compilers)) == NODES, "each node has run compilers")

    showing.end()
    showing.say(
        f"\nThe same Makefile took {alone_s:.0f} s on one node, and {together_s:.0f} s on {NODES}. "
        f"That took {showing.took_s:.0f} s."
    )


if __name__ == "__main__":
    sys.exit(show(play))
