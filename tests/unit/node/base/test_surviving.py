# SPDX-License-Identifier: GPL-2.0-or-later
"""A daemon survives a failed step, and logs what it did not expect."""

from __future__ import annotations

import errno

import pytest

from ssi.node.base.surviving import surviving


def test_only_an_unexpected_error_is_logged(tmp_path, caplog):
    for path in tmp_path / "missing", tmp_path:
        with surviving("read", errno.ENOENT):
            path.read_bytes()
    assert caplog.messages == [f"cannot read: [Errno 21] Is a directory: '{tmp_path}'"]


def test_a_bug_is_raised():
    with pytest.raises(KeyError), surviving("read"):
        raise KeyError
