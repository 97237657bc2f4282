# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes that die at a point of a move (src/ssi/node/base/faults.py)."""

from __future__ import annotations

from ssi.common.addresses import node_address
from ssi.testing import wait_until
from support.clusters import Cluster

SET = """\
mount -o remount,bind,rw /run/ssi && cd /run/ssi && rm -f fault.reached && echo "$0" >fault.new &&
mv fault.new fault
"""

# The script relies on the shell's builtins: the root waits for the daemon, which waits for the
# script. A node that answers no connection counts as dead: the kernel takes a minute to say so.
GO_ON = """\
exec 8<>/dev/ptmx
until [ -e /run/ssi/fault.reached ]; do sleep 0.05; done; : >$0.reached
while :; do
    (: </dev/tcp/$1/329) 2>/dev/null & connecting=$!
    read -r -t 3 -u 8
    kill $connecting 2>/dev/null && break
    wait $connecting || break
done
echo >/run/ssi/fault.reached
"""


def die_at(cluster: Cluster, node: int, point: str) -> None:
    """Have a node die at a point of its next move."""
    cluster.run(node, "sh", "-c", SET, f"{point} node")


def crash_at(cluster: Cluster, victim: int, point: str, pid: str, source: int, target: int) -> None:
    """Move a process, and crash a third node while the source's daemon waits at `point`."""
    cluster.run(source, "sh", "-c", SET, f"{point} wait")
    file = cluster.run(source, "mktemp", "/root/point.XXXXXX").strip()
    words = ["setsid", "bash", "-c", GO_ON, file, node_address(victim)]
    script = '"$@" >/dev/null 2>&1 </dev/null & setsid migrate $0 >/dev/null 2>&1 </dev/null &'
    cluster.run(source, "sh", "-c", script.replace("$0", f"{target} {pid}"), "sh", *words)
    reached = f"{file}.reached"
    wait_until(lambda: not cluster.try_run(target, "ls", reached).status, f"{point} is reached")
    cluster.crash(victim)
