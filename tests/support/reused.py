# SPDX-License-Identifier: GPL-2.0-or-later
"""One cluster for several files of tests: each file finds no leftovers of the file before."""

from __future__ import annotations

import contextlib

from support.clusters import started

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


class Reused:
    def __init__(self, ssi):
        self._ssi = ssi
        self._stack = contextlib.ExitStack()
        self._cluster = None
        self._failures = 0

    def take(self, failures):
        """Return the cluster; a new cluster if the count of failed tests has grown."""
        cluster, self._cluster = self._cluster, None
        if cluster and failures == self._failures:
            _tidy(cluster)
        else:
            self.close()
            cluster = self._stack.enter_context(started(self._ssi, len(NODES), *ROOMY))
            cluster.run(1, "touch", MARK)
        self._cluster, self._failures = cluster, failures
        return cluster

    def close(self):
        self._stack.close()


def _tidy(cluster):
    cluster.reset(*NODES)
    for node in NODES:
        cluster.run(node, "sh", "-c", END)
    remove = f"find {DIRECTORIES} -mindepth 1 -maxdepth 1 -cnewer {MARK} -exec rm -rf {{}} +"
    cluster.run(1, "sh", "-c", f"chmod 700 /root; {remove}")
