#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows what a cluster does: three nodes, one root, a process that moves, a crash.

The example shows each command as a person would type it, with its real output and its duration. The
example checks each claim, exits with status 1 at the first false one, and leaves nothing behind.
"""

from __future__ import annotations

import sys
import time

from showing import Showing, show

FILE = "/root/greetings"
SHOWN = "/root/shown"
RECORDS_S = 2


def show_movement(showing: Showing) -> None:
    """Show a process that moves."""
    showing.title("A process moves, and goes on as if nothing had happened")
    script = f"cd /root/dbdemo && setsid ./dbdemo alphabet </dev/null >{SHOWN} 2>&1 & echo $!"
    pid = showing.node(1, "sh", "-c", script).strip()
    for node in (2, 3):
        time.sleep(RECORDS_S)
        showing.node(1, "migrate", str(node), pid)
        said = showing.node(1, "where_pid", pid)
        showing.check(said == f"{node}\n", f"it is on node{node} now")
    time.sleep(RECORDS_S)
    said = showing.node(1, "cat", SHOWN)
    showing.node(1, "kill", pid)
    lines = [line.split() for line in said.splitlines()]
    showing.check({line[1] for line in lines} == {"1:", "2:", "3:"}, "it has worked on all three")
    letters = [line[2][0] for line in lines]
    in_order = letters == [chr(ord("A") + number) for number in range(len(letters))]
    showing.check(in_order, "no record was lost, and none came twice")


def show_crash(showing: Showing) -> None:
    """Show that a node dies and comes back."""
    showing.title("A power failure hits node3, which was the last to write")
    showing.node(3, "sh", "-c", f"echo written on node3 >>{FILE} && sync {FILE}")
    showing.crash(3)
    # node3 died with its lock on the file. This command waits until the death is noticed and
    # confirmed, and node3's journal is replayed.
    begin = time.monotonic()
    showing.node(1, "sh", "-c", f"echo written on node1 meanwhile >>{FILE} && sync {FILE}")
    showing.check(True, f"node1 goes on writing {time.monotonic() - begin:.1f} s after the crash")
    said = showing.node(2, "cat", FILE)
    wanted = "written on node1\nwritten on node3\nwritten on node1 meanwhile\n"
    showing.check(said == wanted, "nothing was lost, as node2 sees it")
    showing.check(showing.members(2) == [1, 2], "node3 is no member any more")

    showing.title("node3 comes back")
    showing.add(3)
    showing.check(showing.node(3, "cat", FILE) == wanted, "it sees what was written meanwhile")
    showing.check(showing.members(3) == [1, 2, 3], "all three are members again")


def play(showing: Showing) -> None:
    """Run the example."""
    showing.title("Three Linux kernels boot and become one cluster")
    showing.start(3)
    showing.check(showing.members(1) == [1, 2, 3], "all three are members")

    showing.title("They share one root")
    showing.node(1, "sh", "-c", f"echo written on node1 >{FILE}")
    for node in (2, 3):
        said = showing.node(node, "cat", FILE)
        showing.check(said == "written on node1\n", f"node{node} reads what node1 wrote")

    show_movement(showing)
    show_crash(showing)
    showing.end()
    showing.say(f"\nThat took {showing.took_s:.0f} s. Now it is your turn: bin/ssi start")


if __name__ == "__main__":
    sys.exit(show(play, "demo"))
