# SPDX-License-Identifier: GPL-2.0-or-later
"""The fate of a process that CRIU has held, and waiting for that process."""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest

from ssi.node.base.processes import start_of
from ssi.node.migration.criu import watched
from ssi.node.migration.criu.watched import Fate, Watched, find_fate, spent, wait_first
from ssi.node.migration.files.locks import end_takers, list_takers
from ssi.testing import wait_until
from support.children import running

DEADLINE_S = 20.0


def play(coroutine: Coroutine[Any, Any, None]) -> None:
    async def run() -> None:
        async with asyncio.timeout(DEADLINE_S):
            await coroutine

    asyncio.run(run())


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    with running(["sleep", "1000"]) as process:
        yield process


def test_a_process_that_runs(sleeper: subprocess.Popen[bytes]) -> None:
    start_time = start_of(sleeper.pid)
    assert find_fate(sleeper.pid, start_time) == Fate.RUNS
    assert find_fate(sleeper.pid, start_time + 1) == Fate.GONE, "its PID is another's"


def test_one_that_has_become_a_ghost(tmp_path: Path) -> None:
    ghost = tmp_path / "usr/bin/onnode"
    ghost.parent.mkdir(parents=True)
    shutil.copy("/bin/sleep", ghost)
    with running([ghost, "1000"]) as process:
        assert find_fate(process.pid, start_of(process.pid)) == Fate.GHOST


def test_a_zombie_is_gone(sleeper: subprocess.Popen[bytes]) -> None:
    start_time = start_of(sleeper.pid)
    sleeper.kill()
    os.waitid(os.P_PID, sleeper.pid, os.WEXITED | os.WNOWAIT)
    assert find_fate(sleeper.pid, start_time) == Fate.GONE
    sleeper.wait()
    assert find_fate(sleeper.pid, start_time) == Fate.GONE


def test_nothing_is_left_that_criu_has_forked(tmp_path: Path) -> None:
    shutil.copy("/bin/sleep", tmp_path / "criu")
    command = ["env", "SSI_MOVE=one", str(tmp_path / "criu"), "1000"]
    with running(command) as process:
        wait_until(lambda: list_takers("one") == [process.pid], "it runs")
        end_takers("other")
        assert process.poll() is None
        end_takers("one")
        assert process.wait(DEADLINE_S) == -signal.SIGKILL


def test_its_end_is_heard(sleeper: subprocess.Popen[bytes]) -> None:
    async def run() -> None:
        before = set(os.listdir("/proc/self/fd"))
        one = Watched(sleeper.pid)
        assert one.start_time == start_of(sleeper.pid)
        assert not one.ended.is_set()
        assert Watched.find(sleeper.pid, one.start_time + 1).ended.is_set()
        one.kill()
        await one.wait_end()
        assert sleeper.wait() == -signal.SIGKILL
        one.kill()
        assert set(os.listdir("/proc/self/fd")) == before

    play(run())


def test_who_makes_no_progress_is_killed(
    sleeper: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watched, "STILL_S", 0.01)

    async def run() -> None:
        await Watched(sleeper.pid).wait_end()
        assert sleeper.wait() == -signal.SIGKILL

    play(run())


def test_who_makes_progress_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watched, "STILL_S", 0.01)

    async def run() -> None:
        event, inspections = asyncio.Event(), iter(range(20))

        def work() -> int:
            look = next(inspections)
            if look == 19:
                event.set()
            return look

        assert await wait_first([event.wait()], work)
        assert not await wait_first([asyncio.Event().wait()], lambda: 1)

    play(run())


def test_what_a_process_has_used() -> None:
    script = "print(sum(range(30000000)), flush=True); input()"
    with subprocess.Popen(
        [sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout
        process.stdout.readline()
        assert spent(process.pid) > 0
        process.communicate(b"\n")
    assert spent(process.pid, 0) == 0


def test_a_process_is_checked_among_many_descriptors(sleeper: subprocess.Popen[bytes]) -> None:
    async def run() -> None:
        with contextlib.ExitStack() as stack:
            limits = resource.getrlimit(resource.RLIMIT_NOFILE)
            stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
            resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
            for _ in range(1024):  # select takes no higher descriptor
                stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
            process = stack.enter_context(contextlib.closing(Watched(sleeper.pid)))
            process.check()
            sleeper.kill()
            sleeper.wait()
            with pytest.raises(watched.CriuKilled):
                process.check()

    play(run())
