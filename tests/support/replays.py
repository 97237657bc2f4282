# SPDX-License-Identifier: GPL-2.0-or-later
"""Replays in pytest's own process, which must be the one that starts them."""

from __future__ import annotations

import contextlib
import os
import subprocess

import pytest

from ssi.host.probes import try_replay
from ssi.testing import Cluster
from support.marks import only_with
from support.tracebacks import Tracebacks

_REFUSAL = try_replay()
CAN_REPLAY = [
    only_with("uml"),
    pytest.mark.usefixtures("own_state"),
    pytest.mark.skipif(bool(_REFUSAL), reason=f"this host cannot run a replay: {_REFUSAL}"),
]


@contextlib.contextmanager
def replayed(seed, nodes=1, **settings):
    """Run a replay, of standalone nodes by default, in which no daemon logs an error."""
    settings = {"separate": True, "options": ["--no-file"], **settings}
    with Cluster(nodes, replay=True, seed=seed, **settings) as cluster:
        with contextlib.closing(Tracebacks(cluster.directory / "log")) as tracebacks:
            yield cluster
            logged = tracebacks.read()
        assert not logged, "\n".join(logged)


@contextlib.contextmanager
def loaded_host():
    """Keep each of the host's CPUs busy during the block."""
    with contextlib.ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            load = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(load.kill)
        yield
