# SPDX-License-Identifier: GPL-2.0-or-later
"""A node's own files on the shared root: /cluster/nodeN, which all nodes see.

/sbin/make-userland makes the directory and mounts its parts where they belong. This module does the
work that can wait until the node is up.
"""

from __future__ import annotations

import logging

from ssi.common.errors import SsiError
from ssi.node.cluster.cluster import Cluster
from ssi.node.userland import root

logger = logging.getLogger(__name__)

# The script runs in the userland, for the root's group names. -x: the mounts in /dev (pts, shm) are
# not device nodes. The copies only list the devices: /cluster is mounted nodev.
TIDY = """\
cd "/cluster/node$1" || exit
chgrp utmp run/utmp && chmod 664 run/utmp
rm -rf .old.* .new && mkdir .new && cp -ax /dev/. .new && rm -rf dev && mv .new dev
# What processes of the cluster's former lives have shared.
for old in /cluster/shm.* /cluster/sysv.* /cluster/lock.*; do
    case $old in *".$2") ;; *) rm -rf "$old" ;; esac
done
"""


async def tidy(cluster: Cluster) -> None:
    """List this node's devices in /cluster/nodeN/dev, and remove the previous boot's /run."""
    state = await cluster.wait_known()
    argv = ["/bin/sh", "-c", TIDY, "sh", str(cluster.node), state.view.life]
    try:
        await root.run(*root.userland_argv(argv))
    except SsiError as error:
        logger.warning("/cluster/node%d: %s", cluster.node, error)
