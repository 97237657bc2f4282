# SPDX-License-Identifier: GPL-2.0-or-later
"""A crash leaves each sector as some write, or the last flush, has left it."""

import struct

from ssi.host.nodes.writecache import SECTOR, plan_undo


def make_log(*writes):
    body = b"".join(struct.pack("=QQ", at, len(former)) + former for at, former in writes)
    return struct.pack("=Q", len(body)) + body + b"an entry that the crash has cut"


def read_pair(log, seed, at=8192):
    undone = plan_undo(log, seed)
    return b"".join(undone.get(one, b"c")[:1] for one in (at, at + SECTOR))


TWICE = make_log((8192, b"a" * 1024), (8192, b"b" * 1024))


def test_without_a_seed_the_flushed_data_return():
    assert read_pair(TWICE, None) == b"aa"
    assert plan_undo(b"", None) == plan_undo(make_log(), None) == {}


def test_seeds_drop_keep_and_tear():
    results = [read_pair(TWICE, seed) for seed in range(200)]
    assert {*results} == {b"aa", b"ba", b"bb", b"ca", b"cb", b"cc"}
    assert results == [read_pair(TWICE, seed) for seed in range(200)]


def test_the_superblock_is_never_torn():
    assert {read_pair(make_log((0, b"a" * 1024)), seed, 0) for seed in range(99)} == {b"aa", b"cc"}
