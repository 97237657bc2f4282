# SPDX-License-Identifier: GPL-2.0-or-later
"""The requests that a start refuses before it touches anything."""

from __future__ import annotations

import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ssi.common.errors import SsiError
from ssi.host.cluster.client.launch import (
    GFS2_MAGIC,
    GFS2_SUPERBLOCK,
    StartRequest,
    _uninterrupted,
    launch_cluster,
)
from ssi.host.cluster.spec import ClusterPlace, ClusterSpec, make_runtime
from ssi.host.cluster.strays import find_strays
from ssi.host.disk import lock_disk

PLACE = ClusterPlace(10001)


@pytest.fixture
def request_(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> StartRequest:
    """Return a request with images that look right, for a place of its own."""
    short = tmp_path_factory.mktemp("x")  # sockets have short paths
    monkeypatch.setattr("ssi.host.cluster.spec.runtime_dir", lambda: short / "run")
    monkeypatch.setattr("ssi.host.cluster.spec.state_dir", lambda: short / "state")
    kernel, ramdisk, root = (short / name for name in ("linux", "ramdisk", "root"))
    kernel.write_bytes(b"\x7fELF")
    kernel.chmod(0o755)
    ramdisk.write_bytes(b"070701")
    root.write_bytes(bytes(GFS2_SUPERBLOCK) + GFS2_MAGIC)
    return StartRequest((1,), ClusterSpec(PLACE.id, kernel, ramdisk, "", 160, 64, 1000), root)


def start(request: StartRequest) -> None:
    launch_cluster(request, explicit_root=False)


def test_a_running_cluster_whose_directory_was_removed_is_left_alone(
    request_: StartRequest,
) -> None:
    PLACE.sockets.mkdir(parents=True)
    with socket.socket(socket.AF_UNIX) as control:
        control.bind(str(PLACE.control))
        control.listen()
        with pytest.raises(SsiError, match="is running, although its directory"):
            start(request_)
    assert PLACE.control.exists()
    assert not PLACE.state.exists()


def test_a_root_that_somebody_has_locked_is_refused(request_: StartRequest) -> None:
    """The lock's owner may be an invisible kernel, in another container or of another user."""
    PLACE.logs.mkdir(parents=True)
    make_runtime(PLACE)
    PLACE.root.write_bytes(Path(request_.root).read_bytes())
    PLACE.spec.write_text(
        '{"id": 10001, "kernel": "", "ramdisk": "", "root_source": "", '
        '"memory_mib": 1, "swap_mib": 1, "token_ms": 1, "publish": []}'
    )
    lock = lock_disk(PLACE.root)
    assert lock is not None
    with os.fdopen(lock), pytest.raises(SsiError, match="in use by a process"):
        start(request_)
    assert PLACE.root.exists()
    assert find_strays(PLACE) == set()


def test_ctrl_c_is_deferred_although_another_thread_takes_it() -> None:
    def interrupted_block() -> None:
        with _uninterrupted():
            job.submit(signal.raise_signal, signal.SIGINT).result()
            signal.pthread_sigmask(signal.SIG_BLOCK, [])  # runs the pending handlers
            steps.append("finished")

    steps: list[str] = []
    before = signal.getsignal(signal.SIGINT)
    with ThreadPoolExecutor(1) as job:
        job.submit(int).result()  # a later thread would inherit the block's signal mask
        with pytest.raises(KeyboardInterrupt):
            interrupted_block()
    assert steps == ["finished"]
    assert signal.getsignal(signal.SIGINT) is before


def test_any_thread_may_defer_ctrl_c() -> None:
    with ThreadPoolExecutor(1) as job:
        assert job.submit(_uninterrupted()(lambda: "finished")).result() == "finished"
