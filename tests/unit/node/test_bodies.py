# SPDX-License-Identifier: GPL-2.0-or-later
"""The death of a home while its body has no process yet: no cluster test can choose that moment."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from unittest import mock

import pytest

from ssi.node.process.bodies import Bodies

HOME = 2


@pytest.mark.parametrize("is_expected_first", [True, False])
def test_an_arriving_body_hangs_up_when_it_runs(tmp_path, monkeypatch, is_expected_first):
    """PID 0 would send the signal to ssid's own group."""
    cluster, asking, state = mock.Mock(on_change=[]), mock.Mock(), mock.Mock()
    state.view.alive, asking.is_alive.return_value = {1}, False
    device, sent = mock.MagicMock(), []

    async def arrive(pid):
        bodies = Bodies(
            cluster, mock.Mock(), asking, mock.Mock(), mock.MagicMock(), device, tmp_path
        )
        if not is_expected_first:
            cluster.on_change[0](state, state)
        body = bodies.expect("beef", HOME, tty=1, pinned=False)
        if is_expected_first:
            cluster.on_change[0](state, state)
        await asyncio.sleep(0)
        assert not sent
        body.pid = pid
        bodies.begin(body)
        async with asyncio.timeout(30):
            while not sent:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True) as process:
        monkeypatch.setattr(os, "kill", lambda *call: sent.append(call))
        monkeypatch.setattr("ssi.node.process.flocks.take_over", lambda: None)
        asyncio.run(arrive(process.pid))
    assert sent == [(process.pid, signal.SIGHUP), (process.pid, signal.SIGCONT)]
