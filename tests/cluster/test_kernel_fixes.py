# SPDX-License-Identifier: GPL-2.0-or-later
"""The test case of each mail in image/kernel/patches/upstream."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ssi.host.build import cpio, native
from ssi.host.build.patches import PATCHES
from ssi.testing import wait_until
from support.clusters import FIND_DAEMON, Cluster, Images, Ssi, started
from support.marks import only_with
from support.power import crash_after

CASES = PATCHES / "upstream"
ALONE = (
    "uml-read-last-page",
    "uml-thread-area-eio",
    "uml-relay-breakpoint",
    "uml-alternate-stack",
    "uml-line-throttle",
    "uml-map-count",
    "uml-fork-refused",
    "uml-user-time",
    "uml-no-call",
    "uml-clear-flags",
    "uml-disk-short-read",
    "fifo-nowait",
)
ON_GFS2 = (
    "gfs2-read-directory",
    "gfs2-fsync-flush",
    "gfs2-flock-signals",
    "gfs2-statfs-slow",
    "dlm-plock-restart",
    "dlm-plock-first",
)

APART = (
    ("unshare", "--map-current-user")
    if os.getuid()
    else ("setpriv", "--reuid=65533", "--inh-caps=+dac_override", "--ambient-caps=+dac_override")
)
"""Runs a command whose processes are counted apart from the tests'. No limit holds for root."""


def compile_case(name: str, directory: Path) -> bytes:
    native.compile_program(CASES / f"{name}.c", directory / name, ["-static"])
    return (directory / name).read_bytes()


def install_case(cluster: Cluster, name: str, directory: Path) -> str:
    program = compile_case(name, directory)
    cluster.run(1, "sh", "-c", 'cat >"$0" && chmod 755 "$0"', name, given=program)
    return f"./{name}"


@contextlib.contextmanager
def booted(kernel: Path, init: bytes, directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a kernel with one program; the console is on the standard streams."""
    with (directory / "initrd").open("wb") as file:
        cpio.write_archive([cpio.make_file("init", lambda: init, executable=True)], file)
    words = ["initrd=initrd", f"uml_dir={directory}", "con=null", "con0=fd:0,fd:1", "seccomp=on"]
    (directory / "disk").write_text("abc")
    words.append("ubda=disk")
    # uml-fork-refused needs the limit.
    with subprocess.Popen(
        [*APART, "prlimit", "--nproc=64", kernel, *words, "quiet"],
        cwd=directory,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        bufsize=0,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture(scope="module")
def duo(ssi: Ssi) -> Iterator[Cluster]:
    with started(ssi, 2) as cluster:
        yield cluster


@only_with("uml")
@pytest.mark.parametrize("name", ALONE)
def test_case_of_one_kernel(images: Images, name: str, tmp_path: Path) -> None:
    said = []
    with booted(images.kernel, compile_case(name, tmp_path), tmp_path) as kernel:
        assert kernel.stdin
        assert kernel.stdout
        for line in kernel.stdout:
            said.append(line.decode().strip())
            if said[-1] == "ok" or said[-1].startswith("init: "):
                break
            with contextlib.suppress(BrokenPipeError):
                for _ in range(8000 if said[-1] == "more" else 0):
                    kernel.stdin.write(bytes(range(251)))
    assert said[-1] == "ok"


@pytest.mark.parametrize("name", ON_GFS2)
def test_case_on_gfs2(duo: Cluster, name: str, tmp_path: Path) -> None:
    assert duo.run(1, install_case(duo, name, tmp_path)) == "ok\n"


@pytest.mark.short
def test_two_nodes_append(duo: Cluster, tmp_path: Path) -> None:
    program = install_case(duo, "gfs2-append-at-end", tmp_path)
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(duo.run, (1, 2), [program] * 2, "ab")) == ["ok\n"] * 2


def test_interrupted_flocks_over_a_slow_network(duo: Cluster, tmp_path: Path) -> None:
    program = install_case(duo, "dlm-stale-cancel", tmp_path)
    duo.ssi("net", "-c", str(duo.number), "delay", "all", "3ms±3ms")
    try:
        with ThreadPoolExecutor() as pool:
            assert list(pool.map(duo.run, (1, 2), [program] * 2)) == ["ok\n"] * 2
    finally:
        duo.ssi("net", "-c", str(duo.number), "heal")
    assert "remwait" not in duo.run(1, "dmesg") + duo.run(2, "dmesg")


@pytest.mark.short
def test_locks_and_swap_work_while_memory_is_short(duo):
    duo.reset(1, 2)
    case = "sh", "-ec", (CASES / "dlm-memory-reserves.sh").read_text(), "sh", "/srv"
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(lambda node: duo.run(node, *case), (1, 2))) == ["ok\n"] * 2


def test_data_in_a_mapped_hole_survives_a_crash(duo: Cluster, tmp_path: Path) -> None:
    duo.reset(1, 2)
    program = install_case(duo, "gfs2-fsync-log", tmp_path)
    with crash_after(duo, 2):
        duo.run(2, program, "write")
    assert duo.run(1, program) == "ok\n"


@pytest.mark.short
def test_fsync_covers_the_write_of_another_node(duo: Cluster, tmp_path: Path) -> None:
    duo.reset(1, 2)
    with duo.start(1, install_case(duo, "gfs2-fsync-other-node", tmp_path)) as case:
        assert case.stdin
        assert case.stdout
        assert case.stdout.readline() == b"write\n"
        with crash_after(duo, 2):
            duo.run(2, "sh", "-c", "echo x >>shared")
            os.write(case.stdin.fileno(), b"\n")
            assert case.stdout.readline() == b"crash\n"
        assert case.communicate(b"\n", timeout=60)[0] == b"ok\n"


@pytest.mark.short
def test_requests_for_a_removed_node(duo: Cluster) -> None:
    duo.reset(1, 2)
    script = (CASES / "dlm-lost-with-node.sh").read_text()
    words = ["ssi", "exec", "-c", str(duo.number), "--ramdisk", "1", "--", "sh", "-ec", script]
    case = duo.ssi.person.start(
        [*words, "sh", "2", "/sysroot/srv"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert case.stdout
    assert case.stdout.readline() == b"power off node 2\n"
    duo.crash(2)
    assert case.communicate(b"\n", timeout=40)[0] == b"ok\n"


@pytest.mark.short
def test_the_journal_of_a_node_that_fails_during_a_recovery_is_replayed(duo):
    duo.reset(1, 2)
    case = "sh", "-ec", (CASES / "dlm-aborted-slot.sh").read_text(), "sh"
    words = "exec", "-c", str(duo.number), "--ramdisk"
    with crash_after(duo, 1):
        duo.ssi(*words, "1", "--", *case, "write", "/sysroot/srv")
        reader = duo.ssi.person.start(
            ["ssi", *words, "2", "--", *case, "read", "/sysroot/srv"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
        )
        assert reader.stdout.readline() == b"power off the first node\n"
    assert reader.communicate(timeout=120)[0] == b"ok\n"


def test_a_read_of_what_a_withdrawn_node_has_written(duo: Cluster) -> None:
    duo.reset(1, 2)
    console = duo.logs / "node2.console"
    # ssid would power the node off before the read.
    script = f'{FIND_DAEMON} kill -STOP $daemon; sh -ec "$@" >/dev/console; kill -CONT $daemon'
    case = (CASES / "gfs2-withdrawn-demote.sh").read_text(), "sh", "/sysroot/srv"
    words = ["ssi", "exec", "-c", str(duo.number), "--ramdisk", "2", "--", "sh", "-c", script]
    duo.ssi.person.start([*words, "sh", *case], stdin=subprocess.DEVNULL)
    wait_until(lambda: b"read the file" in console.read_bytes(), "GFS2 has withdrawn")
    assert duo.run(1, "cat", "/srv/written") == "data\n"
    wait_until(lambda: 2 not in duo.status(), "node2 is gone")
    assert "GFS2 has withdrawn from the root file system" in duo.ssi("ls")
    # Until the power is off, ssid gets EIO from the root.
    assert duo.tracebacks.read_unexpected(2, "[Errno 5]") == []
    assert "ok" in console.read_text(errors="replace").splitlines()
