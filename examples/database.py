#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows a PostgreSQL server that keepalive keeps running, with its data on the shared root.

The server's node is killed while a client writes. Every acknowledged row survives, and two servers
never use the data at once. The nodes get PostgreSQL from this machine's package sources.
"""

from __future__ import annotations

import itertools
import sys

from showing import PROGRAMS, Showing, read_lines, show

DATA = "/srv/database"
BEFORE = AFTER = 20
"""Transactions of the client."""

# The socket is on the root as well: clients of all nodes find it there.
SERVER = f"""\
#!/bin/sh
exec /usr/lib/postgresql/*/bin/postgres -D {DATA} -k {DATA} -c listen_addresses=
"""
CONFIG = """\
path = /usr/local/sbin/database
user = postgres
term_signal = INT
term_wait = 20
"""

CONFIGURE = """\
mkdir -p /etc/postgresql-common
echo create_main_cluster = false >/etc/postgresql-common/createcluster.conf
"""
AS_POSTGRES = "cd / && exec setpriv --reuid=postgres --regid=postgres --init-groups"
MAKE = f"""\
install -d -o postgres -m 700 {DATA}
{AS_POSTGRES} /usr/lib/postgresql/*/bin/initdb -A trust -D {DATA} >/dev/null
"""
SECOND = f"({AS_POSTGRES} /usr/local/sbin/database) 2>&1 && exit 1 || exit 0"


def write(showing: Showing, path: str, text: str) -> None:
    """Make a program or a file on the root."""
    script = 'mkdir -p "${0%/*}" && printf %s "$1" >"$0" && chmod 755 "$0"'
    showing.node(1, "sh", "-c", script, path, text)


def sql(showing: Showing, words: str) -> str:
    """Run an SQL statement."""
    return showing.node(3, "psql", "-qAt", "-h", DATA, "-U", "postgres", "-c", words)


def begin_server(showing: Showing) -> None:
    """Start a server with an empty table."""
    showing.title("Three nodes with Debian's PostgreSQL, and a database on their root")
    showing.start(3, "-m", "400")
    showing.node(1, "sh", "-c", CONFIGURE)
    showing.install("postgresql")
    showing.node(1, "sh", "-c", MAKE)

    showing.title("keepalive runs the server, on node 2 if that is up")
    write(showing, "/usr/local/sbin/database", SERVER)
    write(showing, "/etc/spawndaemon.d/database", CONFIG)
    showing.node(1, "spawndaemon", "-F", "2", "-r", "/etc/spawndaemon.d/database")
    showing.node(3, "sh", "-c", f"until pg_isready -q -h {DATA}; do sleep 0.2; done")
    sql(showing, "CREATE TABLE t (n integer)")
    said = showing.node(3, "sh", "-c", SECOND)
    showing.check("postmaster.pid" in said, "a second server, on node 3, sees that there is one")


def play(showing: Showing) -> None:
    """Run the example."""
    begin_server(showing)

    showing.title("A power failure hits the server's node while a client writes")
    showing.copy(f"{PROGRAMS}/inserts.py", "1:/srv")
    client = showing.begin(3, "/srv/inserts.py", DATA)
    read_lines(client, BEFORE)
    showing.crash(2)
    read_lines(client, len(read_lines(client)) + AFTER)
    showing.finish(client)

    showing.title("Nothing is lost")
    showing.node(3, "spawndaemon", "-L")
    known = {line.split()[0] for line in read_lines(client)}
    kept = set(sql(showing, "SELECT n FROM t").split())
    showing.check(known <= kept, f"all {len(known)} acknowledged transactions are there")
    servers = showing.node(3, "pgrep", "-fc", f"postgres -D {DATA}")
    showing.check(servers == "1\n", "one server runs in the cluster")

    showing.end()
    times = [float(line.split()[1]) for line in read_lines(client)]
    gap_s = max(after - before for before, after in itertools.pairwise(times))
    showing.say(
        f"\nThe client's longest wait was {gap_s:.1f} s. That took {showing.took_s:.0f} s in all."
    )


if __name__ == "__main__":
    sys.exit(show(play))
