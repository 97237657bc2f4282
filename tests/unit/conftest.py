# SPDX-License-Identifier: GPL-2.0-or-later
"""Unit tests leave nothing behind: no process, no descriptor."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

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
