# SPDX-License-Identifier: GPL-2.0-or-later
"""The root's configuration, as an editor may have saved it."""

import asyncio
from functools import partial

import pytest

from ssi.node.services.mounts.service import read_fstab
from ssi.node.userland import rootfiles


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_byte_order_mark_is_no_part_of_fstab(tmp_path, monkeypatch, encoding):
    monkeypatch.setattr(rootfiles, "open_root", partial(rootfiles.open_root, tmp_path))
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/fstab").write_text("LABEL=a /a ext4 node=1\n", encoding)
    lines, errors = asyncio.run(read_fstab())
    assert ([line.mount.source for line in lines], errors) == (["LABEL=a"], [])
