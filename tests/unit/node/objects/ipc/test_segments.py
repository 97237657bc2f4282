# SPDX-License-Identifier: GPL-2.0-or-later
"""The files of shared memory segments, while a node learns the cluster's state again."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from ssi.node.cluster import cluster as cluster_module
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.replica import Snapshot
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.objects.ipc import segments
from ssi.node.objects.ipc.homes import IpcHomes


def test_stray_files_are_removed_once_the_state_is_known_again(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_module, "SAVED", tmp_path / "state.json")
    monkeypatch.setattr(cluster_module, "set_view", lambda _: None)
    monkeypatch.setattr(segments, "SYSROOT", tmp_path)
    monkeypatch.setattr(segments, "IpcDevice", lambda: SimpleNamespace(list=list))
    stray = tmp_path / "cluster/sysv.abc/7-1"
    stray.parent.mkdir(parents=True)
    stray.touch()
    state = State(view=View(life="abc", nodes={1: Node(NodeState.UP, "a", 1.0)}))

    async def tidy():
        host = SimpleNamespace(on=lambda *_: None, send=lambda _: None)
        cluster = Cluster(1, "a", SimpleNamespace(), host)
        ics = SimpleNamespace(serve=lambda *_: None)
        own = segments.Segments(cluster, IpcHomes(cluster), None, None, ics)

        def learn(known):
            cluster._replica.known = known
            cluster._take([])

        learn(Snapshot(state, 1, {}))
        learn(None)
        task = asyncio.create_task(own._tidy())
        done, _ = await asyncio.wait({task}, timeout=0.2)
        assert not done, task.exception()
        assert stray.exists()
        learn(Snapshot(state, 2, {}))
        await task

    asyncio.run(tidy())
    assert not stray.exists()
