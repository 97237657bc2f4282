# SPDX-License-Identifier: GPL-2.0-or-later
"""The merge of a test's changes into a copy of its borrowed root."""

import os

import pytest

from ssi.host.cluster.disks.changes import MAP_BYTES, SECTOR, make_changes
from ssi.host.cluster.disks.kept import borrow_root, stopped
from ssi.host.cluster.spec import ClusterPlace

SECTORS = 2 * MAP_BYTES + 3
OLD = b"o" * (SECTORS * SECTOR)
WRITTEN = {0: b"a", 2: b"\0", MAP_BYTES - 1: b"b", MAP_BYTES: b"c", SECTORS - 1: b"d"}
UNMARKED = 5
"""A kernel was killed between this sector's data and its mark."""


@pytest.fixture
def place(empty_home):
    place = ClusterPlace(10001)
    place.state.mkdir(parents=True)
    (image := empty_home / "image").write_bytes(OLD)
    borrow_root(place, image)
    make_changes(place)
    with place.changes.open("r+b") as file:
        for sector, byte in WRITTEN.items():
            os.pwrite(file.fileno(), byte * SECTOR, sector * SECTOR)
            os.pwrite(file.fileno(), b"\1", len(OLD) + sector)
        os.pwrite(file.fileno(), b"x" * SECTOR, UNMARKED * SECTOR)
    return place


def test_a_command_that_writes_gets_a_root_with_the_changes(place):
    image, expected = place.root.readlink(), bytearray(OLD)
    for sector, byte in WRITTEN.items():
        expected[sector * SECTOR : (sector + 1) * SECTOR] = byte * SECTOR
    with stopped(place):
        assert place.root.read_bytes() == expected
    assert not place.changes.exists()
    assert image.read_bytes() == OLD


def test_a_command_that_only_reads_leaves_the_changes_apart(place):
    with stopped(place, writes=False):
        assert place.changes.exists()
    assert place.root.read_bytes() == OLD
