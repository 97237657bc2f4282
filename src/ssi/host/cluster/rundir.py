# SPDX-License-Identifier: GPL-2.0-or-later
"""The run-time directory of a cluster: its sockets, and the list of its process groups."""

from __future__ import annotations

import shutil

from ssi.host.cluster.spec import ClusterPlace
from ssi.host.paths import make_own


def make_runtime(place: ClusterPlace) -> None:
    """Make the directory anew. The caller has the cluster's lock, and has ended its processes."""
    remove_runtime(place)
    make_own(place.runtime.parent, "XDG_RUNTIME_DIR")
    (place.runtime / "uml").mkdir(parents=True, mode=0o700)
    place.runtime_link.symlink_to(place.runtime)


def remove_runtime(place: ClusterPlace) -> None:
    """Remove the run-time directory, if any, and its link in the state directory."""
    shutil.rmtree(place.runtime, ignore_errors=True)
    place.runtime_link.unlink(missing_ok=True)
