# SPDX-License-Identifier: GPL-2.0-or-later
"""A start that the host cannot carry is refused with the figures."""

import resource

import pytest

from ssi.common.errors import SsiError
from ssi.host import capacity


def test_a_container_with_little_memory(tmp_path, monkeypatch):
    (limit := tmp_path / "memory.max").write_text(f"{600 << 20}\n")
    monkeypatch.setattr(capacity, "CONTAINER_LIMIT", limit)
    capacity.check_room(3)
    with pytest.raises(SsiError, match="need 680 MiB of memory, and this host has 600 free"):
        capacity.check_room(4)


def test_running_nodes_count_against_the_limit_of_processes():
    before = resource.getrlimit(resource.RLIMIT_NPROC)
    resource.setrlimit(resource.RLIMIT_NPROC, (100, before[1]))
    try:
        capacity.check_room(1, running=5)
        with pytest.raises(SsiError, match="7 nodes need 112 processes, and the limit is 100"):
            capacity.check_room(1, running=6)
    finally:
        resource.setrlimit(resource.RLIMIT_NPROC, before)


def test_a_host_with_few_mappings(tmp_path, monkeypatch):
    (limit := tmp_path / "max_map_count").write_text("40\n")
    monkeypatch.setattr(capacity, "MAP_LIMIT", limit)
    with pytest.raises(SsiError, match="needs 256 mappings, and the limit is 40"):
        capacity.check_room(1)
