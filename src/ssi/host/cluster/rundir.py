# SPDX-License-Identifier: GPL-2.0-or-later
"""The run-time folder of a cluster: its sockets, and the list of its process groups."""

from __future__ import annotations

import os
import shutil

from ssi.common.errors import SsiError
from ssi.host.cluster.spec import ClusterPlace


def make_runtime(place: ClusterPlace) -> None:
    """Make the folder anew. The caller has the cluster's lock, and has ended its processes."""
    remove_runtime(place)
    base = place.runtime.parent
    base.mkdir(parents=True, exist_ok=True, mode=0o700)
    # lstat: below /tmp any user could have planted a link.
    if base.lstat().st_uid != os.getuid() or base.is_symlink():
        raise SsiError(f"{base} belongs to another user", hint="set XDG_RUNTIME_DIR")
    (place.runtime / "uml").mkdir(parents=True, mode=0o700)
    place.runtime_link.symlink_to(place.runtime)


def remove_runtime(place: ClusterPlace) -> None:
    """Remove the run-time folder, if any, and its link in the state folder."""
    shutil.rmtree(place.runtime, ignore_errors=True)
    place.runtime_link.unlink(missing_ok=True)
