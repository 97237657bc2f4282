# SPDX-License-Identifier: GPL-2.0-or-later
"""The process of a running cluster: a guard around its supervisor.

    python -m ssi.host.cluster.guard CLUSTER LOCK_FD READY_FD ROOT_FD

LOCK_FD is only held. READY_FD is closed after a byte was written when the control socket is there.
ROOT_FD has the lock of the root, which each node's kernel inherits.

The guard does nothing but wait for the supervisor and then end all that is left of the cluster, so
that even a supervisor that was killed leaves nothing behind.

The first process ends at once, so the guard is no child of the client, which may be a user's test.
The guard stays alone in that process's group, by which the client can signal it.

This module keeps its name: `ssi clean` finds the guards of all versions by it.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys

from ssi.host.cluster.disks.changes import merge_changes
from ssi.host.cluster.disks.halves import merge_halves
from ssi.host.cluster.spec import ABANDONED, ClusterPlace, remove_runtime
from ssi.host.uml.process import become_subreaper, end_descendants


def main() -> int:
    """Run the supervisor of a cluster and clean up after it."""
    place = ClusterPlace(int(sys.argv[1]))
    ready, root = int(sys.argv[3]), int(sys.argv[4])
    if os.fork():
        os._exit(0)
    become_subreaper()
    # Only the supervisor ends the cluster: clients must ask the supervisor.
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
        merge_halves(place)
        merge_changes(place.root)
    return code


if __name__ == "__main__":
    sys.exit(main())
