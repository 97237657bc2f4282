# SPDX-License-Identifier: GPL-2.0-or-later
"""migrate: its requests, and its messages about processes that stay."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest

from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.members import SetKind
from support.local import Serving, serving

GROUP, EMPTY, KEPT, GONE = 40000, 50000, 40002, 40003
MEMBERS = {
    (SetKind.GROUP, GROUP): (GROUP, 40001, KEPT, GONE, os.getpid()),
    (SetKind.SESSION, GROUP): (GROUP, 40001),
}


class Nodes:
    """A stub for the components that move processes."""

    def __init__(self) -> None:
        self.moved: list[tuple[int, int]] = []
        self.whole: list[bool] = []

    async def move(self, pid: int, target: int, *_: object, whole: bool) -> None:
        """Move a process, unless its PID is KEPT, EMPTY or GONE."""
        if pid in (KEPT, EMPTY):
            raise CannotMove(f"{pid}: it is kept", number=errno.EBUSY)
        if pid == GONE:
            raise CannotMove(f"there is no process {pid}", number=errno.ESRCH)
        self.moved.append((pid, target))
        self.whole.append(whole)

    async def ask(self, pid: int, *_: object, **__: object) -> list[str]:
        """Return the obstacles of a process."""
        return ["it is kept", "twice"] if pid == KEPT else []

    async def find(self, kind: SetKind, number: int) -> Sequence[int]:
        """Return the processes of a group or session."""
        return MEMBERS.get((kind, number), ())


@pytest.fixture
def nodes() -> Nodes:
    return Nodes()


@pytest.fixture
def running(tmp_path: Path, nodes: Nodes) -> Iterator[Serving]:
    space = SimpleNamespace(departures=nodes, move_checks=nodes, members=nodes)
    with serving(tmp_path, space=space) as found:
        yield found


def test_processes(running: Serving, nodes: Nodes) -> None:
    said = running.ask("migrate", "2", "40001", str(KEPT), "40005")
    assert said == (1, "", f"migrate: {KEPT}: it is kept\n")
    assert nodes.moved == [(40001, 2), (40005, 2)]
    assert running.ask("migrate", "2", str(GONE))[0] == 1


def test_a_group(running: Serving, nodes: Nodes) -> None:
    # migrate skips the caller, and a process that has just ended.
    said = running.ask("migrate", "-g", "2", str(GROUP))
    assert said == (1, "", f"migrate: {KEPT}: it is kept\n")
    assert nodes.moved == [(GROUP, 2), (40001, 2)]


def test_with_all_its_memory(running: Serving, nodes: Nodes) -> None:
    assert running.ask("migrate", "-w", "2", "40001") == (0, "", "")
    assert running.ask("migrate", "2", "40001") == (0, "", "")
    assert nodes.whole == [True, False]


def test_a_session(running: Serving, nodes: Nodes) -> None:
    assert running.ask("migrate", "--session", "3", str(GROUP)) == (0, "", "")
    assert nodes.moved == [(GROUP, 3), (40001, 3)]


def test_nobody(running: Serving) -> None:
    said = running.ask("migrate", "-g", "2", str(EMPTY))
    assert said == (1, "", f"migrate: there is no process group {EMPTY}\n")


def test_what_keeps_a_group(running: Serving, nodes: Nodes) -> None:
    status, out, error = running.ask("migrate", "--check", "-g", str(GROUP))
    assert (status, error, nodes.moved) == (1, "", [])
    assert out.splitlines() == [
        f"{GROUP} can move",
        "40001 can move",
        f"{KEPT}: it is kept",
        f"{KEPT}: twice",
        f"{GONE} can move",
    ]


@pytest.mark.parametrize(
    "words",
    [
        "",
        "2",
        "-g 2",
        "-g -s 2 40000",
        "2 x",
        "0 40000",
        "128 40000",
        "2 0",
        "-g 2 ²",
        "-x 2 40000",
    ],
)
def test_wrong_words(running: Serving, nodes: Nodes, words: str) -> None:
    status, out, error = running.ask("migrate", *words.split())
    assert (status, out, nodes.moved) == (2, "", [])
    assert error.startswith("migrate: ")


def test_for_libraries(running: Serving) -> None:
    said = running.ask("api-members", "session", str(GROUP))
    assert said == (0, f"pid {GROUP}\n\npid 40001\n\n", "")
    assert running.ask("api-members", "group", str(EMPTY)) == (0, "", "")
    for words in (["group"], ["what", "40000"], ["group", "x"]):
        assert running.ask("api-members", *words)[0] == 2
