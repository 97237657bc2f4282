# SPDX-License-Identifier: GPL-2.0-or-later
"""Count the packets, and the requests to ssid or the I/O proxy, that programs on one node cause.

The counts of an idle node are subtracted. The first run installs the packages, and keeps the root
image in build/. docs/internals/local-work.md explains the counts.
"""

from __future__ import annotations

import argparse
import collections
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from bench.programs import keep_root
from bench.rows import say
from bench.setting import running
from ssi.common import totem
from ssi.host.paths import TOP
from ssi.node.base.firewall import RECEIPT_PORT
from ssi.node.cluster.ics import endpoints
from support.clusters import FIND_DAEMON, Cluster, find_ioproxy, run_in_ramdisk

ROOT = TOP / "build/chatter.img"
MEMORY = ("-m", "400")
PACKAGES = ("redis-server", "postgresql", "nginx", "apache2-utils", "git")
NODE = 2
"""Not the init node, which has work of its own."""

PREPARE = """
systemctl disable --now redis-server postgresql nginx
pg_ctlcluster --skip-systemctl-redirect 17 main start
su postgres -c 'pgbench -qi'
pg_ctlcluster --skip-systemctl-redirect 17 main stop
git config --global user.name bench
git config --global user.email bench@localhost
mkdir /root/project
cp /usr/lib/python3.*/[a-z]*.py /root/project
"""

POSTGRES = "setpriv --reuid postgres --regid postgres --init-groups /usr/lib/postgresql/17/bin"
PG_CTL = f"{POSTGRES}/pg_ctl -D /etc/postgresql/17/main"

# A node that starts no process would rest, and poll less than under any work.
IDLE = "for i in $(seq 20); do sleep 1; done"

WORK = {
    "Python, 20 starts": "for i in $(seq 20); do python3 -c pass; done",
    "Python, 1000 listeners on port 0": "python3 -c 'import socket\n"
    'for _ in range(1000): socket.create_server(("", 0)).close()\'',
    "git init, add, commit": "cd /root/project; git init; git add .; git commit -m all",
    "git status, log, diff": "cd /root/project; git status; git log -p; git diff",
    "rm -r .git": "rm -r /root/project/.git",
    "Redis starts": "redis-server --daemonize yes; until redis-cli ping; do sleep 0.1; done",
    "Redis, 4000 requests": "redis-benchmark -n 2000 -t set,get",
    "Redis stops": "redis-cli shutdown nosave",
    "nginx starts": "nginx",
    "nginx, 500 connections": "ab -n 500 http://127.0.0.1/",
    "nginx stops": "nginx -s stop",
    "PostgreSQL starts": f"{PG_CTL} start",
    "PostgreSQL, 2000 reads": f"{POSTGRES}/pgbench -n -S -c 4 -t 500",
    "PostgreSQL, 400 writes": f"{POSTGRES}/pgbench -n -c 4 -t 100",
    "PostgreSQL, 20 connections": f"{POSTGRES}/pgbench -n -S -C -t 20",
    "PostgreSQL stops": f"{PG_CTL} stop",
}

SERVICES = {
    totem.PORT: "corosync",
    21064: "DLM",
    endpoints.PORT: "ssid",
    RECEIPT_PORT: "ssid",
    330: "porter",
}
OPCODES = {
    1: "lookup",
    2: "forget",
    3: "getattr",
    14: "open",
    15: "read",
    18: "release",
    25: "flush",
}
"""Of FUSE."""

_HELD = re.compile(r"NOTIF_RECV.*nr=(?:__NR_)?(\w+)")
_READ = re.compile(r"(?:readv?|splice)\(\d+</dev/(fuse|cuse|futexes|notices|segments)\b(.*)")
_OPCODE = re.compile(r'"(?:\\x..){4}\\x(..)')


class Counts(NamedTuple):
    """What a command has caused, by kinds."""

    seconds: float
    packets: collections.Counter[str]
    requests: collections.Counter[str]


def name_requests(trace: str) -> Iterator[str]:
    """Yield the kind of each request that the daemons take from the kernel in strace's output."""
    for line in trace.splitlines():
        if held := _HELD.search(line):
            yield held[1]
        elif "ioctl(" in line and "</dev/localhost" in line:
            yield "listen"
        elif read := _READ.search(line):
            if read[1] == "fuse" and (head := _OPCODE.search(read[2])):
                opcode = int(head[1], 16)
                yield f"FUSE {OPCODES.get(opcode, opcode)}"
            else:
                yield f"/dev/{read[1]}"


def count(cluster: Cluster, daemons: list[str], command: str) -> Counts:
    """Run a shell command under the probe."""
    probe = Path(__file__).with_name("chatter_probe.py").read_text()
    seconds, ports, trace = json.loads(cluster.python(NODE, probe, command, *daemons))
    packets = (SERVICES.get(target) or SERVICES.get(source, "other") for source, target in ports)
    return Counts(seconds, collections.Counter(packets), collections.Counter(name_requests(trace)))


def render(found: collections.Counter[str], idle: collections.Counter[str], share: float) -> str:
    """Return the counts that exceed `share` of the idle ones."""
    more = {kind: round(number - share * idle[kind]) for kind, number in sorted(found.items())}
    return ", ".join(f"{kind} {number}" for kind, number in more.items() if number > 0) or "none"


def main() -> None:
    """Print a table of the counts."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=8, help="at least 2")
    args = parser.parse_args()
    keep_root(ROOT, PACKAGES, PREPARE)
    with running(args.nodes, *MEMORY, "-r", str(ROOT)) as cluster:
        cluster.wait_for_services()
        say("the node takes the locks of the programs' files")
        for command in WORK.values():
            cluster.run(NODE, "sh", "-ec", f"exec </dev/null >/dev/null 2>&1; cd /; {command}")
        ssid = run_in_ramdisk(cluster, NODE, f"{FIND_DAEMON} echo $daemon").out.strip()
        daemons = [ssid, find_ioproxy(cluster, NODE)]
        idle = count(cluster, daemons, IDLE)

        def print_row(name: str, found: Counts, share: float) -> None:
            packets = render(found.packets, idle.packets, share)
            requests = render(found.requests, idle.requests, share)
            print(f"| {name} | {found.seconds:.0f} | {packets} | {requests} |", flush=True)

        print("| work | s | packets | requests |\n|---|--:|---|---|")
        print_row("idle", idle, 0)
        for name, command in WORK.items():
            found = count(cluster, daemons, command)
            print_row(name, found, found.seconds / idle.seconds)


if __name__ == "__main__":
    main()
