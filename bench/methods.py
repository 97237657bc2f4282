# SPDX-License-Identifier: GPL-2.0-or-later
"""The heading and the description of each benchmark on the results pages, in Markdown."""

from __future__ import annotations

from typing import NamedTuple


class Method(NamedTuple):
    """What a benchmark measures, and how."""

    title: str
    text: str


METHODS = {
    "start": Method(
        "Starting a cluster",
        """
The cluster already has its root disk. The baseline is one User-Mode Linux (UML) kernel that mounts
the same root file system without any cluster software.""",
    ),
    "testbed": Method(
        "Starting a test",
        """
A new `pytest` process starts a cluster from a cached root image, and runs one command. The baseline
also copies a root image. The rows for standalone nodes measure from the end of one test
until each node of the next test has run a command. Those nodes boot during the previous test.""",
    ),
    "replay": Method(
        "Exact replay",
        """
The ratio of the idle and busy rows is the virtual time that a [replay](../docs/guide/replay.md)
covers in one real second. Each busy node runs a shell loop that starts short programs. The baseline
of a start is the same cluster in ordinary mode, which uses all CPUs of the host instead of one.""",
    ),
    "recovery": Method(
        "Recovering from a crash",
        """
Three nodes append to a file and sync it under `flock`, and one of them is killed. The time runs
from the request to kill the node. The benchmark fails if an acknowledged write is lost.""",
    ),
    "idle": Method(
        "Idle nodes and monitors",
        """
The cluster has three nodes of 160 MiB. CPU use is given in per cent of one core of the host. The
rows of the monitors include the nodes, the supervisor and the monitor, but not the browser.""",
    ),
    "network": Method(
        "The network between nodes",
        """
Two UML kernels without cluster software exchange data through this project's switch. The baseline
is a kernel bridge with frames as large as the switch's.""",
    ),
    "operations": Method(
        "System calls and interprocess communication",
        """
The rows for one node compare a user's process with a process in the ramdisk, whose calls bypass the
cluster software. In the rows for two nodes, the object or the other end is on the second node. The
TCP round trip is an echo of 64 bytes between the same nodes. A stream has 1024 pieces of
64 KiB.""",
    ),
    "ps": Method(
        "Listing processes",
        """
About 150 processes run on three nodes. For the baseline, the same number runs on one node.""",
    ),
    "move": Method(
        "Migrating a process",
        """
The first row times the whole `migrate` command. *CRIU alone* is `criu dump` followed by
`criu restore` on one node, with the images in memory. `migrate -w` copies all memory before the
process resumes.""",
    ),
    "family": Method(
        "Migrating a process tree",
        """
`migrate --tree` moves ten processes to another node and back. The first process measures its
longest pause. *CRIU alone* is `criu dump` followed by `criu restore` on one node.""",
    ),
    "drain": Method(
        "Draining a node",
        """
PostgreSQL and nginx serve clients while a build and a tmux session run. Each of three nodes is
drained, stopped and added again. The benchmark fails if an acknowledged row or a job is lost.""",
    ),
    "connections": Method(
        "Migrating a server",
        """
A server migrates while four clients send requests, to the cluster address and to localhost, over
IPv4 and IPv6. The baseline is the pause of the same program when it has no connection.""",
    ),
    "address": Method(
        "The cluster address",
        """
Two of three nodes run a server, and each request opens its own connection. The baseline is an
address that the kernel's load balancer, IPVS, serves without ssid.""",
    ),
    "localhost": Method(
        "Localhost between nodes",
        """
A client connects to 127.0.0.1, and exchanges 64 bytes with a server on another node.""",
    ),
    "levelling": Method(
        "The load leveller's decisions",
        """
The leveller's real decision code runs on simulated nodes with one CPU each. Jobs with a minute of
work all start on node 1, and the value is the time until the last one ends. The *ideal scheduler*
knows all loads immediately, and moves jobs at no cost.""",
    ),
    "building": Method(
        "A parallel build",
        """
The benchmark compiles the 34 files of Lua 5.4 with `-O2`, and links them. When the files are
*divided manually*, each node compiles every second file. distcc runs one job on each node.
The host runs the nodes' compiler in a user namespace.""",
    ),
    "jobs": Method(
        "Spreading jobs over two nodes",
        """
The same command runs under `bash-ll`, which uses both nodes, and under bash, which uses one. The
first row shows the overhead for commands that are too short to gain. The files for gzip are in
one directory, and are sized so that a job alone takes the stated time. The pool has 32 tasks.""",
    ),
    "files": Method(
        "Small files",
        """
Node 1 unpacks 3000 files of less than 24 KiB, node 2 reads them twice, and node 1 removes them. The
baseline with `lock_nolock` is GFS2 without cluster locks, on the node's data disk and with the same
journal size.""",
    ),
    "servers": Method(
        "Databases",
        """
Debian's SQLite, Redis and PostgreSQL run with their clients on the first of two nodes. The host
runs the same programs on one CPU. `redis-benchmark` uses 50 clients, and `pgbench` two. Each value
is the total time divided by the number of requests.""",
    ),
    "calls": Method(
        "Local calls in a large cluster",
        """
A C program repeats a call that involves no other node. The rows for `bind` and `listen` include
`socket` and `close`.""",
    ),
    "size": Method(
        "From 4 to 100 nodes",
        """
A cluster of each size starts once, with default options and a fresh root disk. Each command runs
five times on node 1. For a crash, the last node is killed while it has the lock of a file, which
node 1 then writes and syncs; the figure is the median of three crashes.
`onnode` should not depend on the size, so its goal is a ratio of 1.
PSS is the proportional set size on the host. The last row shows the gain from letting the kernels
run in [time slices](../docs/internals/size.md).""",
    ),
}
