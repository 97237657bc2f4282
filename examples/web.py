#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows a web server on all nodes behind the cluster's one address; a node dies, a server moves.

nginx runs on each node; a visitor asks for pages all the time, and counts the failed requests.
"""

from __future__ import annotations

import re
import sys

from showing import PROGRAMS, Showing, read_lines, show

ADDRESS = "192.168.50.200"
EVERYWHERE = "web:2345:service@all:nginx"
PAGE = 'server { listen 80 default_server; location / { return 200 "$hostname\\n"; } }'
VISITS = 1

ALONE = "/srv/alone.conf"
ALONE_PORT = 81
ONE_PROCESS = f"""\
master_process off;
pid /srv/alone.pid;
events {{}}
http {{ server {{ listen {ALONE_PORT}; location / {{ return 200 "alone\\n"; }} }} }}
"""
"""The workers of a server have its port together; only one process can take it along."""


def play(showing: Showing) -> None:
    """Run the example."""
    showing.title("One line has nginx run on all nodes, and they share one address")
    showing.start(3, "-m", "256")
    showing.node(1, "sh", "-c", f"echo {EVERYWHERE} >>/etc/inittab.ssi")
    showing.install("nginx-light")
    showing.node(1, "sh", "-c", f"echo '{PAGE}' >/etc/nginx/sites-available/default; telinit q")
    showing.copy(f"{PROGRAMS}/visitor.py", "1:/srv")
    showing.node(1, "sh", "-c", "onall nginx -s reload")
    visitor = showing.begin(VISITS, "/srv/visitor.py", ADDRESS)
    read_lines(visitor, 3)
    showing.check(len(set(read_lines(visitor)[:3])) == 3, "all three nodes answer at one address")

    showing.title("A power failure hits one of them under load")
    showing.crash(3)
    showing.node(VISITS, "sleep", "5")
    showing.finish(visitor)
    asked, failed, pause = re.findall(r"[\d.]+", read_lines(visitor)[-1])
    showing.check(int(failed) < int(asked) / 20, "nearly all pages came all the same")

    showing.title("A server that is alone at its port moves under load")
    showing.node(2, "sh", "-c", f"echo '{ONE_PROCESS}' >{ALONE}; nginx -c {ALONE}")
    pid = showing.node(2, "cat", "/srv/alone.pid").strip()
    visitor = showing.begin(VISITS, "/srv/visitor.py", ADDRESS, str(ALONE_PORT))
    read_lines(visitor, 1)
    for node in (1, 2):
        showing.node(1, "migrate", str(node), pid)
        showing.node(VISITS, "sleep", "1")
    showing.finish(visitor)
    *_, lost, _ = re.findall(r"[\d.]+", read_lines(visitor)[-1])
    showing.check(int(lost) == 0, "all pages have come")

    showing.end()
    showing.say(
        f"\n{failed} of {asked} pages did not come when a node died, and for {pause} s none did. "
        f"That took {showing.took_s:.0f} s."
    )


if __name__ == "__main__":
    sys.exit(show(play))
