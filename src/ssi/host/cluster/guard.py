# SPDX-License-Identifier: GPL-2.0-or-later
"""The cleanup process: forks a cluster's supervisor, and cleans up after it.

    python -m ssi.host.cluster.guard CLUSTER LOCK_FD READY_FD ROOT_FD

LOCK_FD holds the cluster's lock, and is only kept open. When the control socket is ready, the
supervisor writes a byte to READY_FD and closes it. ROOT_FD holds the root disk's lock, which each
node's kernel inherits.

The cleanup process only waits for the supervisor, and then kills and removes whatever is left of
the cluster. So even a supervisor that was killed leaves nothing behind.

The first process forks and exits immediately, so the cleanup process is not a child of the client,
which may be a user's test. It remains the only member of that process's group, through which the
client can signal it.

This module must keep its name: `ssi clean` uses it to find the cleanup processes of all versions.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys

from ssi.host.cluster.disks.changes import merge_changes
from ssi.host.cluster.disks.mirror import merge_mirror_disks
from ssi.host.cluster.spec import ABANDONED, ClusterPlace, remove_runtime
from ssi.host.processes import become_subreaper, end_descendants


def main() -> int:
    """Run the supervisor of a cluster and clean up after it."""
    place = ClusterPlace(int(sys.argv[1]))
    ready, root = int(sys.argv[3]), int(sys.argv[4])
    if os.fork():
        os._exit(0)
    become_subreaper()
    # Only the supervisor stops the cluster; clients must ask it to do so.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # Block SIGTERM over the fork: the signal either precedes the supervisor or is passed on.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    pid = os.fork()
    if pid == 0:
        os.setpgid(0, 0)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
        # Only the child loads asyncio.
        from ssi.host.cluster.supervisor import main as supervisor  # noqa: PLC0415

        os._exit(supervisor.main(place, ready, root))
    os.close(ready)

    def pass_on(number: int, _: object) -> None:
        os.kill(pid, number)

    signal.signal(signal.SIGTERM, pass_on)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
    _, status = os.waitpid(pid, 0)
    end_descendants()
    remove_runtime(place)
    if (code := os.waitstatus_to_exitcode(status)) == ABANDONED:
        shutil.rmtree(place.state, ignore_errors=True)
    else:
        merge_mirror_disks(place)
        merge_changes(place.root)
    return code


if __name__ == "__main__":
    sys.exit(main())
