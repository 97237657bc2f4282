# SPDX-License-Identifier: GPL-2.0-or-later
"""Which processes do not wait for their memory, and which pages follow them."""

from __future__ import annotations

import asyncio
import mmap
import os
import signal
import struct
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from ssi.node.migration.criu.criu import FOLLOWING, TransferMode
from ssi.node.migration.criu.images import COMMON_MAGIC, CriuImage, Fields
from ssi.node.migration.criu.watched import Watched
from ssi.node.migration.memory.pagers import (
    LEAST,
    Pager,
    Pagers,
    _misses,
    add_following,
    choose_mode,
    find_missing,
)
from ssi.node.process.files.processset import ProcessSet, Scope
from support.children import running

LAZY, PRESENT = 2, 4
OWN = "memory = bytearray(b'x' * {size})"
SHARED = "import mmap; memory = mmap.mmap(-1, {size}); memory[:] = b'x' * {size}"
HOLD = "; print('ready', flush=True); input()"


def entry(**fields: int) -> bytes:
    one = Fields()
    for number, value in fields.items():
        one.set(int(number[1:]), value)
    body = one.dump()
    return len(body).to_bytes(4, "little") + body


def write(image: Path, *entries: bytes) -> None:
    """Write an image with these entries."""
    image.write_bytes(COMMON_MAGIC.to_bytes(4, "little") + bytes(4) + b"".join(entries))


def test_what_follows(tmp_path: Path) -> None:
    image = tmp_path / "pagemap-7.img"
    write(
        image,
        entry(_1=1),
        entry(_1=0x1000, _2=3, _4=PRESENT),
        entry(_1=0x8000, _2=5, _4=LAZY),
        entry(_1=2**46, _2=2**18, _4=LAZY),
    )
    assert find_missing(image) == [(0x8000, 5), (2**46, 2**18)]


def test_what_the_dump_has_not_seen_is_added_once(tmp_path: Path) -> None:
    image = tmp_path / "pagemap-7.img"
    present, lazy = entry(_1=0x3000, _2=2, _4=PRESENT), entry(_1=0x9000, _2=1, _4=LAZY)
    write(image, entry(_1=1), present, lazy)
    pairs = [(0x20000, 4), (0x5000, 3), (0x21000, 4), (0x20000, 1)]
    data = b"".join(struct.pack("=QQ", *pair) for pair in pairs)
    (tmp_path / FOLLOWING).write_bytes(data)
    add_following(tmp_path, 7)
    added = [(0x20000, 1), (0x21000, 3), (0x24000, 1)]
    assert find_missing(image) == [(0x5000, 3), (0x9000, 1), *added]
    assert [one.number(1) for one in CriuImage(image).entries][:2] == [1, 0x3000]


@pytest.mark.parametrize(
    ("script", "size", "worth"),
    [
        (OWN, LEAST, True),
        (OWN, LEAST // 8, False),
        (SHARED, LEAST, False),
        (f"{OWN}; {SHARED.replace('memory', 'more')}", LEAST, False),
    ],
)
def test_whose_memory_follows(script: str, size: int, *, worth: bool) -> None:
    words = [sys.executable, "-c", script.format(size=size) + HOLD]
    with running(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stdout.readline() == b"ready\n"
        assert (choose_mode(ProcessSet(process.pid), whole=False) == TransferMode.LATER) is worth
        tree = ProcessSet(process.pid, Scope.TREE)
        assert choose_mode(tree, whole=False) == TransferMode.BY_CRIU


def test_a_mapped_file_may_have_any_name(tmp_path: Path) -> None:
    path = tmp_path / os.fsdecode(b"\xe9t\xe9")
    path.write_bytes(b"x")
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ):
        assert not _misses(os.getpid())


def test_a_pager_may_be_reaped_before_ssid_notices_its_end():
    async def play():
        with subprocess.Popen(["true"], start_new_session=True) as child:  # noqa: ASYNC220
            pager = Pager(Watched(child.pid), 2, 1000, 0)
        assert not pager.process.ended.is_set()
        pager.signal(signal.SIGKILL)
        await pager.process.ended.wait()

    asyncio.run(play())


def test_the_last_pager_may_end_while_a_process_is_inspected(tmp_path, monkeypatch):
    for name in "DIRECTORY", "KEPT":
        monkeypatch.setattr(f"ssi.node.migration.memory.pagers.{name}", tmp_path / name)
    pagers = Pagers(SimpleNamespace(on_change=[]), SimpleNamespace(kept=set()))
    pagers._all["move"] = None
    monkeypatch.setattr(
        "ssi.node.migration.memory.pagers._misses", lambda _: pagers._all.clear() or True
    )
    asyncio.run(asyncio.wait_for(pagers.wait(os.getpid()), 10))
    assert not pagers._all
