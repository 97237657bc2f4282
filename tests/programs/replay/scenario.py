# SPDX-License-Identifier: GPL-2.0-or-later
"""`scenario.py SEED VOLUME OPTION...` prints what a replay shows of each source of chance."""

import sys
from pathlib import Path

from ssi.testing import Cluster

CHANCE = "date +%N; od -An -N8 -tx8 /dev/urandom; cat /etc/machine-id; grep stack /proc/self/maps"
RACE = "for name in a b c; do for i in $(seq 30); do /bin/echo -n $name; done & done; wait; echo"
SERVER = """
import socket, time
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 7000))
print("ready", flush=True)
while True:
    print(server.recv(9).decode(), time.time_ns(), flush=True)
"""
CLIENT = """
import socket, time
for number in range(50):
    socket.socket(type=socket.SOCK_DGRAM).sendto(b"%d" % number, ("node1", 7000))
    time.sleep(0.002)
"""
APPEND = "echo old >log; sync; seq 3000 >>log"

seed, volume, *options = sys.argv[1:]
settings = {"volumes": [f"{volume}:/volume:ro"], "options": ["--no-file", *options]}
with Cluster(2, separate=True, replay=True, seed=int(seed), **settings) as cluster:
    a, b = cluster.nodes
    threads = [cluster.thread(node.run, "sh", "-c", f"{CHANCE}; {RACE}") for node in (a, b)]
    shown = [thread.join().stdout for thread in threads]

    Path(volume, "file").write_text("the same contents, at another time\n")
    a.copy_in(Path(volume, "file"), "copy")
    shown.append(a.run("sh", "-c", "cat /volume/file; stat -c %y copy").stdout)

    server = a.spawn("python3", "-IS", "-c", SERVER)
    server.wait_for_output("ready")
    with cluster.drop(percent=20), cluster.reorder(percent=20), b.drifting(5):
        b.run("python3", "-IS", "-c", CLIENT)
    cluster.sleep(600)
    shown.append(" ".join(server.stdout.split()))

    b.run("sh", "-c", APPEND)
    with b.tearing_disk(cluster.random.randrange(100), tail="partial"):
        b.crash()
    b.boot()
    shown.append(b.run("sh", "-c", f"stat -c '%s %i %z' log; {CHANCE}").stdout)
    sys.stdout.write("\n".join([*shown, f"{cluster.now()} {cluster.digest}\n"]))
