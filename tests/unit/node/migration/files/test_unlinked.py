# SPDX-License-Identifier: GPL-2.0-or-later
"""Files without the name by which they were opened are found again, and not copied."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

import pytest

from ssi.node.migration.criu.images import COMMON_MAGIC, CriuImage, Fields
from ssi.node.migration.criu.rewrite import FileType
from ssi.node.migration.files import unlinked
from ssi.node.userland.rootfiles import identify
from support.children import standing

OF_FILE = 1 << 6


Entry = Mapping[int, int | bytes | Fields]


def write(path: Path, *entries: Entry) -> None:
    path.write_bytes(COMMON_MAGIC.to_bytes(4, "little") + bytes(4))
    image = CriuImage(path)
    image.entries = [Fields.of(entry) for entry in entries]
    image.save()


def regular(number: int, path: Path) -> Entry:
    details = Fields.of({1: number, 6: os.fsencode(path), 8: 3})
    return {1: FileType.REGULAR, 2: number, 3: details}


def names(directory: Path) -> dict[int, str]:
    files = CriuImage(directory / "files.img").entries
    return {one.number(2): os.fsdecode(Fields(one.text(3)).text(6)) for one in files}


@pytest.fixture
def images(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(unlinked, "SYSROOT", tmp_path)
    directory = tmp_path / "images"
    directory.mkdir()
    return directory


def test_files_are_found_by_another_name_or_their_handle(tmp_path: Path, images: Path) -> None:
    linked, gone, kept = (tmp_path / name for name in ("linked", "gone", "kept"))
    with linked.open("w") as first, gone.open("w") as second, kept.open("w") as third:
        (tmp_path / "other").hardlink_to(linked)
        linked.unlink()
        gone.unlink()
        handle = identify(f"/proc/self/fd/{second.fileno()}").partition(":")[2]
        write(
            images / "files.img",
            regular(1, linked),
            regular(2, gone),
            regular(3, kept),
            regular(4, tmp_path / "criu's link"),
            {1: FileType.EXTERNAL, 2: 5},
        )
        fds = {first.fileno(): 1, second.fileno(): 2, third.fileno(): 3}
        write(images / "fdinfo-2.img", *({1: one, 3: 1, 4: fd} for fd, one in fds.items()))
        # One file has become the plugin's, and another is none of the root's open files.
        write(
            images / "remap-fpath.img",
            {1: 1, 2: 4, 3: 0},
            {1: 2, 2: 0, 3: 1},
            {1: 5, 2: 0, 3: 1},
            {1: 3, 2: 0, 3: 2},
        )
        with standing(pass_fds=list(fds)) as process:
            write(images / f"ids-{process.pid}.img", {2: 2})
            unlinked.find_names([process.pid], images)
    assert names(images) == {
        1: str(tmp_path / "other"),
        2: f"/.ssi-handle:{handle}",
        3: str(kept),
        5: "",
    }
    (left,) = CriuImage(images / "remap-fpath.img").entries
    assert left.number(1) == 3


def test_a_mapping_has_a_file_of_its_own(images: Path) -> None:
    write(images / "files.img", regular(1, Path("/a")), regular(2, Path("/b")))
    write(images / "remap-fpath.img", {1: 1, 2: 0, 3: 1})
    mappings = [Fields.of({4: 1, 7: status}) for status in (OF_FILE, 0)]
    write(images / "mm-2.img", {12: 2})
    memory = CriuImage(images / "mm-2.img")
    for mapping in mappings:
        memory.entries[0].append(14, mapping)
    memory.save()
    unlinked.keep_mapped(images, {1})
    assert names(images) == {1: "/a", 2: "/b", 3: "/a"}
    (entry,) = CriuImage(images / "mm-2.img").entries
    assert [one.number(4) for one in entry.inner(14)] == [3, 1]
    assert entry.number(12) == 2
    assert [one.number(1) for one in CriuImage(images / "remap-fpath.img").entries] == [1, 3]
