# SPDX-License-Identifier: GPL-2.0-or-later
"""One cluster for several files of tests: each file finds no leftovers of the file before."""

from __future__ import annotations

import contextlib

from support.clusters import started
from support.marks import is_short
from support.prepared import share_prepared

ROOMY = ("-m", "256")
NODES = (1, 2, 3)
MARK = "/etc/tests-began"
DIRECTORIES = "/root /tmp /var/tmp /srv /dev/shm/ /dev/mqueue/"
END = r"""
listed=$(SSI_PROC=local ps -eo pid=,args=)
while read -r pid words; do
    case $words in
    \[* | *agetty* | *syslogd* | sshd:* | logger* | */usr/lib/ssi/* | *ssi.node.main*) ;;
    *) [ "$pid" -lt 32768 ] || [ "$pid" = $$ ] || kill -9 "$pid" ;;
    esac
done <<END
$listed
END
ipcrm --all
"""
"""The kernel's threads, the daemons and their helpers stay."""


def uses_pool(items):
    """Return whether these tests of one file run on the pool's cluster.

    A file with OWN_CLUSTER, the options of `ssi start`, has tests that leave other traces. Its
    short tests do not, so by themselves they use the pool.
    """
    if not any("shared" in item.fixturenames for item in items):
        return False
    return not hasattr(items[0].module, "OWN_CLUSTER") or all(map(is_short, items))


class Pool:
    """A worker's cluster, on the prepared root."""

    def __init__(self, ssi):
        self._ssi = ssi
        self._stack = contextlib.ExitStack()
        self._cluster = None

    def take(self):
        cluster, self._cluster = self._cluster, None
        if cluster:
            _tidy(cluster)
        else:
            self.close()
            options = *ROOMY, "-r", str(share_prepared(self._ssi.images.root.parent))
            cluster = self._stack.enter_context(started(self._ssi, len(NODES), *options))
            cluster.run(1, "touch", MARK)
        self._cluster = cluster
        return cluster

    def close(self):
        self._stack.close()


def _tidy(cluster):
    cluster.reset(*NODES)
    for node in NODES:
        cluster.run(node, "sh", "-c", END)
    remove = f"find {DIRECTORIES} -mindepth 1 -maxdepth 1 -cnewer {MARK} -exec rm -rf {{}} +"
    cluster.run(1, "sh", "-c", f"chmod 700 /root; {remove}")
