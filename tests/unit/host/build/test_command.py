# SPDX-License-Identifier: GPL-2.0-or-later
"""Running tools: their output, missing tools, and no leftovers."""

from __future__ import annotations

import os
import queue
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from ssi.common.errors import BuildError
from ssi.host.build.command import Beside, Command, require_tools, run
from ssi.host.build.options import Report
from ssi.host.build.plan import locked
from ssi.host.disk import try_lock
from ssi.host.paths import TOP, cache_dir
from ssi.host.processes import group_members, reap_group
from ssi.testing import wait_until


def test_lines_are_heard(tmp_path: Path) -> None:
    heard: list[str] = []
    command = Command(["sh", "-c", "echo a; echo b >&2"], log=tmp_path / "log")
    assert run(command, heard.append) == "a\nb\n"
    assert heard == ["a", "b"]
    assert (tmp_path / "log").read_text() == "a\nb\n"


def test_failure_shows_the_end() -> None:
    with pytest.raises(BuildError, match=r"sh failed with status 3:\n  why$"):
        run(Command(["sh", "-c", "echo why; exit 3"]))


def test_full_disk_is_recognised() -> None:
    with pytest.raises(BuildError, match="no space left"):
        run(Command(["sh", "-c", "echo 'write: No space left on device'; exit 1"]))


def test_missing_tools_name_their_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ssi.host.build.command.system_path", lambda: "/nowhere")
    with pytest.raises(BuildError, match="not installed: xz, dpkg-deb") as caught:
        require_tools("xz", "dpkg-deb")
    assert caught.value.hint == "apt-get install dpkg xz-utils"


@pytest.mark.parametrize("script", ["sleep 600 & echo $$; wait", "sleep 600 & echo $$; exit 0"])
def test_nothing_is_left_behind(script: str) -> None:
    groups: list[int] = []

    def interrupt(line: str) -> None:
        groups.append(int(line))
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run(Command(["sh", "-c", script]), interrupt)
    assert groups
    assert group_members(groups[0]) == []


def test_a_signal_while_it_is_quiet() -> None:
    timer = threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGINT))
    timer.start()
    with pytest.raises(KeyboardInterrupt):
        run(Command(["sleep", "600"]))
    timer.join()


def test_an_error_ends_the_tool_that_runs_beside():
    pids = queue.Queue()
    sleeper = Command(["sh", "-c", "echo $$; exec sleep 1000"])
    with pytest.raises(KeyError) as caught, Beside(lambda: run(sleeper, pids.put)):
        raise KeyError(pids.get(timeout=60))
    assert not Path("/proc", caught.value.args[0]).exists()


def test_an_error_of_the_work_beside_is_raised():
    with pytest.raises(BuildError, match="false failed"), Beside(lambda: run(Command(["false"]))):
        pass


KILLED_BUILD = """
from ssi.host.build.command import Command, run
from ssi.host.build.options import Report
from ssi.host.build.plan import locked

with locked("kernel", Report()):
    run(Command(["sh", "-c", "echo $$; exec sleep 600"]), print)
"""


def is_unlocked(name):
    with (cache_dir() / "locks" / name).open() as lock:
        return try_lock(lock)


def kill_group(group):
    os.killpg(group, signal.SIGKILL)
    wait_until(lambda: not group_members(group), "the tool ends")
    reap_group(group)


@pytest.mark.usefixtures("empty_home")
def test_the_tool_of_a_killed_build_keeps_the_lock(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(TOP / "src"))
    with subprocess.Popen([sys.executable, "-uc", KILLED_BUILD], stdout=subprocess.PIPE) as build:
        tool = int(build.stdout.readline())
        build.terminate()
    try:
        assert not is_unlocked("kernel")
    finally:
        kill_group(tool)
    assert is_unlocked("kernel")


@pytest.mark.usefixtures("empty_home")
def test_the_daemon_of_a_finished_build_does_not_keep_the_lock():
    with locked("kernel", Report()):
        daemon = int(run(Command(["setsid", "-f", "sh", "-c", "echo $$; exec sleep 600 >&- 2>&-"])))
    try:
        assert is_unlocked("kernel")
    finally:
        kill_group(daemon)
