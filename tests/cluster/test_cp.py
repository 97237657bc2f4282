# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi cp`: files between the host and the nodes."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Result

ODD = "a b\n'$(id)\"*"


def copy(cluster: Cluster, *words: str) -> Result:
    return cluster.ssi.try_("cp", "-c", str(cluster.number), *words)


@pytest.fixture
def directory(trio: Cluster) -> Path:
    """A directory of the person."""
    path = trio.ssi.person.home / "files"
    subprocess.run(["rm", "-rf", path], check=True)
    path.mkdir()
    (path / "deep").mkdir()
    (path / "deep" / ODD).write_bytes(os.urandom(3_000_000))
    (path / "run").write_text("#!/bin/sh\necho it runs\n")
    (path / "run").chmod(0o750)
    os.utime(path / "run", ns=(7, 1_700_000_000_123_456_789))
    if trio.ssi.person.uid:
        subprocess.run(["chown", "-R", str(trio.ssi.person.uid), path], check=True)
    return path


def test_a_directory_goes_in_and_comes_back(trio: Cluster, directory: Path) -> None:
    assert copy(trio, "-r", "files", "1:") == Result(0, "", "")
    assert trio.run(2, "/root/files/run") == "it runs\n"
    said = trio.run(3, "stat", "-c", "%a %U %.9Y", "/root/files/run")
    assert said == "750 root 1700000000.123456789\n"
    assert copy(trio, "-r", "node3:files", "back") == Result(0, "", "")
    back = directory.with_name("back")
    assert (back / "deep" / ODD).read_bytes() == (directory / "deep" / ODD).read_bytes()
    assert (back / "run").stat().st_mtime_ns == (directory / "run").stat().st_mtime_ns
    assert (back / "run").stat().st_mode == (directory / "run").stat().st_mode
    assert copy(trio, "2:/etc/hostname", "2:/etc/hosts", ".") == Result(0, "", "")
    assert (directory.parent / "hostname").read_text() == "node2\n"
    assert copy(trio, "-r", "2:/proc/meminfo", "2:files/deep/..", "back") == Result(0, "", "")
    assert (back / "meminfo").read_text().startswith("MemTotal:")
    assert (back / "files/run").exists()
    trio.run(1, "rm", "-r", "/root/files")


def test_mistakes_are_said(trio: Cluster, directory: Path) -> None:
    assert directory.is_dir()
    for words, said in {
        ("files", "1:"): "files: is a directory; -r copies it",
        ("files/run", "1:/no/such/directory/"): "there is no such directory",
        ("files/run", "1:/proc/nothing"): "node1: /proc/nothing: ",
        ("2:/no/such/file", "."): "node2: /no/such/file: No such file or directory",
        ("2:/etc/hosts", "/no/such/directory/x"): "/no/such/directory/x: No such file or directory",
        ("no-such-file", "1:"): "no-such-file: No such file or directory",
    }.items():
        result = copy(trio, *words)
        assert result.status == 1, words
        assert said in result.err, words
        assert "Traceback" not in result.err


def test_a_full_disk_keeps_the_old_file(trio: Cluster, directory: Path) -> None:
    assert directory.is_dir()
    trio.run(
        1,
        "sh",
        "-ec",
        "mkdir /run/small; mount -t tmpfs -o size=1m none /run/small; echo old >/run/small/big",
    )
    result = copy(trio, f"files/deep/{ODD}", "1:/run/small/big")
    assert result.status == 1
    assert "/run/small/big: No space left on device" in result.err
    assert trio.run(1, "sh", "-c", "ls -A /run/small; cat /run/small/big") == "big\nold\n"
    trio.run(1, "umount", "/run/small")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_copy_leaves_nothing(trio: Cluster, number: signal.Signals) -> None:
    source = trio.ssi.person.home / "endless"
    with source.open("wb") as file:
        file.truncate(4 << 30)
    trio.run(1, "mkdir", "-p", "/run/copies")
    words = ["ssi", "cp", "-c", str(trio.number), "endless", "1:/run/copies/half"]
    copying = trio.ssi.person.start(words, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(lambda: ".ssi-cp-" in trio.run(1, "ls", "-A", "/run/copies"), "it has begun")
    copying.send_signal(number)
    copying.wait(timeout=30)
    wait_until(lambda: trio.run(1, "ls", "-A", "/run/copies") == "", "nothing is left")
    source.unlink()
