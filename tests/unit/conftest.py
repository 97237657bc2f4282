# SPDX-License-Identifier: GPL-2.0-or-later
"""Unit tests leave nothing behind: no process, no descriptor."""

from __future__ import annotations

import gc
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.scripted import Scripted

EACH_S = 180
"""Some tests wait 30 s on purpose, and a busy host needs minutes to compile all programs."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give each test of this directory a shorter time than those that boot nodes."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.timeout(EACH_S))


def _children() -> set[int]:
    return {int(pid) for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()}


def _descriptors() -> dict[int, str]:
    found = {}
    for entry in Path("/proc/self/fd").iterdir():
        try:
            found[int(entry.name)] = str(entry.readlink())
        except OSError:
            continue  # the descriptor that lists the directory
    return found


@pytest.fixture(autouse=True)
def nothing_is_left() -> Iterator[None]:
    """Fail a test that leaves a child process or an open descriptor."""
    children, descriptors = _children(), _descriptors()
    yield
    left = _children() - children
    assert not left, f"child processes left: {left}"
    new = {fd: what for fd, what in _descriptors().items() if descriptors.get(fd) != what}
    if new:
        gc.collect()  # an unreachable object may hold a descriptor
        new = {fd: what for fd, what in _descriptors().items() if descriptors.get(fd) != what}
    assert not new, f"descriptors left: {new}"


@pytest.fixture
def empty_home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The home and current directory of a user without clusters, images or settings."""
    with tempfile.TemporaryDirectory(dir="/tmp") as home:  # short enough for a socket
        for name in "HOME", "XDG_RUNTIME_DIR":
            monkeypatch.setenv(name, home)
        for name in "XDG_STATE_HOME", "XDG_CACHE_HOME", "SSH_AUTH_SOCK", "DISPLAY", "TMUX":
            monkeypatch.delenv(name, raising=False)
        monkeypatch.chdir(home)
        yield Path(home)


@pytest.fixture
def scripted(empty_home: Path) -> Iterator[Scripted]:  # noqa: ARG001
    """The control socket of that user's cluster 10001."""
    with Scripted(10001) as server:
        yield server
