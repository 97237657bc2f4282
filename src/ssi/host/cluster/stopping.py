# SPDX-License-Identifier: GPL-2.0-or-later
"""Ending a cluster."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Sequence

from ssi.common.errors import SsiError
from ssi.host.cluster.client import ask
from ssi.host.cluster.requests import Remove, Stop
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.disk import try_lock

END_S = 75.0
"""Time beyond a stop's deadline: for init's shutdown entries, and to kill late nodes and exit."""


def holds_lock(place: ClusterPlace) -> bool:
    """Return whether a process (usually the guard or supervisor) holds the cluster's lock."""
    try:
        fd = os.open(place.lock, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        return not try_lock(fd)
    finally:
        os.close(fd)


def listens(place: ClusterPlace) -> bool:
    """Return whether a supervisor listens at the cluster's socket."""
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(os.fspath(place.control))
        except OSError:
            return False
    return True


def is_alive(place: ClusterPlace) -> bool:
    """Return whether a process holds the cluster's lock or listens at its socket."""
    # The directory with the lock may have been deleted while the cluster runs.
    return holds_lock(place) or listens(place)


def wait_unlocked(place: ClusterPlace, timeout_s: float) -> bool:
    """Wait until the cluster's lock is free; return False on timeout."""
    deadline = time.monotonic() + timeout_s
    while holds_lock(place):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)  # flock(2) has no wait with a deadline
    return True


def _wait_ended(place: ClusterPlace) -> None:
    if not wait_unlocked(place, END_S):
        raise SsiError(
            f"cluster {place.id}: its supervisor does not end",
            hint="`ssi clean --force` ends the supervisor",
        )


def crash_nodes(place: ClusterPlace, nodes: Sequence[int]) -> list[int]:
    """Crash `nodes` and return them. After the last node, wait for the supervisor's end."""
    answer = ask(place, Remove(nodes))
    if answer.get("ends"):
        _wait_ended(place)
    return [int(node) for node in answer["nodes"]]


def stop_cluster(place: ClusterPlace, *, timeout_s: int) -> list[int]:
    """Stop the cluster; return the nodes that had to be killed. Never hangs."""
    answer = ask(place, Stop(timeout_s), timeout_s=timeout_s + END_S)
    _wait_ended(place)
    return [int(node) for node in answer["killed"]]
