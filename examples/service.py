#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows a service that outlives its node: one line of inittab.ssi has it run once in the cluster.

The service's node is killed, and a client measures the time without an answer.
"""

from __future__ import annotations

import sys

from showing import PROGRAMS, Showing, read_lines, show

LINE = "web:3:respawn:/srv/server.py"
NODES = "node1", "node2", "node3"
WATCHES = 3
"""The client's node. In a cluster that has just been started the service is on node 1."""


def play(showing: Showing) -> None:
    """Run the example."""
    showing.title("One line says that a service runs, once in the cluster")
    showing.start(3)
    showing.copy(f"{PROGRAMS}/server.py", f"{PROGRAMS}/client.py", "1:/srv")
    showing.node(1, "sh", "-c", f"echo {LINE} >>/etc/inittab.ssi && sync && telinit q")
    client = showing.begin(WATCHES, "/srv/client.py", *NODES)
    read_lines(client, 1)
    showing.check(
        read_lines(client)[0].startswith("node1 answers"), "it runs on node1, and answers"
    )

    showing.title("A power failure hits the node that has it")
    showing.crash(1)
    read_lines(client, 2)
    showing.finish(client)
    node, _, _, silent_s, _ = read_lines(client)[-1].split()
    showing.check(node == "node2", "it runs on node2, and answers")

    showing.end()
    showing.say(
        f"\nThe service began on another node when its own was killed, and its client had no answer"
        f" for {silent_s} s. That took {showing.took_s:.0f} s."
    )


if __name__ == "__main__":
    sys.exit(show(play))
