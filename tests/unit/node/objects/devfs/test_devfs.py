# SPDX-License-Identifier: GPL-2.0-or-later
"""The visible entries of a node's /dev, and the numbers by which the kernel knows them."""

from __future__ import annotations

import dataclasses
import errno
import os
import re
import stat
from pathlib import Path

import pytest

from ssi.common.errors import ProtocolError
from ssi.host.paths import NATIVE
from ssi.node.base.caller import MAX_PACKED, Caller
from ssi.node.base.capabilities import Capabilities
from ssi.node.objects.devfs import streams
from ssi.node.objects.devfs.inodes import (
    HOME,
    FileInfo,
    Inodes,
    check_path,
    encode_device,
    terminal_node,
)
from ssi.node.objects.devfs.own import list_directory, stat_file
from ssi.node.process.table.parentproxies import home_directory


@pytest.mark.parametrize("path", ["", "null", "pts/3", "a b/..c"])
def test_paths(path: str) -> None:
    assert check_path(path) == path


@pytest.mark.parametrize("path", ["/null", "../etc/shadow", "pts/", "a//b", ".", "a/../b", "a\0b"])
def test_no_paths(path: str) -> None:
    with pytest.raises(ProtocolError):
        check_path(path)


def test_inode_numbers_survive_a_restart(tmp_path: Path) -> None:
    inodes = Inodes(tmp_path / "names")
    found = {inodes.number_of(node, path) for node in (1, 2) for path in ("", "null", "pts/ü\n")}
    assert len(found) == 6
    assert 1 not in found
    again = Inodes(tmp_path / "names")
    for number in found:
        assert again.number_of(*again.find(number)) == number
        assert again.find(number) == inodes.find(number)
    with pytest.raises(FileNotFoundError):
        again.find(1)
    with pytest.raises(FileNotFoundError):
        again.find(100)


def test_an_unknown_inode_has_an_errno_for_the_kernel(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError) as caught:
        Inodes(tmp_path / "names").find(100)
    assert caught.value.errno == errno.ENOENT


def test_a_terminals_number_tells_its_node() -> None:
    found = [terminal_node(name) for name in ("0", "4095", "4096", "520191")]
    assert found == [1, 1, 2, 127]
    assert [terminal_node(name) for name in ("", "ptmx", "-1", "²", "9" * 30)] == [0] * 5


def test_the_directory_of_a_home() -> None:
    match = HOME.fullmatch(home_directory(127).removeprefix("/devfs/"))
    assert match
    assert match[1] == "127"


def test_device_numbers() -> None:
    assert encode_device(os.makedev(1, 3)) == 0x103
    assert encode_device(os.makedev(253, 0x12345)) == 0x1230FD45


def test_visible_entries(tmp_path: Path) -> None:
    root = tmp_path / "dev"
    (root / "pts").mkdir(parents=True)
    (root / "shm").mkdir()
    (root / "shm/file").touch()
    (root / "file").touch()
    (root / "link").symlink_to("/proc/self/fd")
    assert [info.name for info in list_directory(root, "")] == ["link", "pts", "shm"]
    assert list_directory(root, "shm") == []
    link = stat_file(root, "link", "link")
    assert link
    assert link.target == "/proc/self/fd"
    assert stat.S_ISLNK(link.mode)
    assert FileInfo.load(dataclasses.asdict(link)) == link
    null = stat_file(Path("/dev"), "null", "null")
    assert null
    assert null.rdev == os.makedev(1, 3)
    with pytest.raises(ProtocolError):
        FileInfo.load({**dataclasses.asdict(link), "name": "a/b"})
    with pytest.raises(ProtocolError):
        FileInfo.load({**dataclasses.asdict(link), "mode": 0o644})


def test_a_packed_caller_has_limited_groups() -> None:
    groups = tuple(range(MAX_PACKED + 5))
    caller = Caller(5, (1, 2, 3), (4, 5, 6), groups, Capabilities(effective=9), fs_ids=(7, 8))
    data = caller.pack()
    words = 5, 2, 5, MAX_PACKED, 7, 8, 9, 0, 0
    assert data[:36] == b"".join(one.to_bytes(4, "little") for one in words)
    assert len(data) == 32 + 4 * MAX_PACKED


def test_ioctls() -> None:
    text = (NATIVE / "ioproxy/controls.c").read_text()
    known = re.findall(r"\w+", "".join(re.findall(r"\{ ([A-Z][^{}]*)\}", text)))
    assert "TCGETS" in known
    assert len(set(known)) == len(known)
    assert not {"LOOP_SET_FD", "LOOP_CONFIGURE", "TIOCSCTTY", "TIOCCONS"} & set(known)


def test_streams_of_other_nodes() -> None:
    entry = streams.look_up(".stream127-ffffffffffff-10600-0")
    assert entry
    place = entry.attributes.node
    assert stat.S_ISFIFO(entry.attributes.mode)
    assert streams.is_stream(place)
    assert streams.find_stream(place) == (127, streams.MAX_STREAM)
    terminal = streams.look_up(".stream1-1-20600-8801")
    assert terminal
    assert terminal.attributes.rdev == encode_device(os.makedev(136, 1))
    assert not streams.is_stream(2)
    streams.check_opener(os.getpid())


@pytest.mark.parametrize(
    "name",
    [
        ".stream1-1-10666-0",
        ".stream1-1-60600-0",
        ".stream0-1-10600-0",
        ".stream256-1-10600-0",
        ".stream1-1000000000000-10600-0",
        ".stream1-1-10600",
        ".streams",
        "node1",
    ],
)
def test_no_streams(name: str) -> None:
    assert streams.look_up(name) is None
