# SPDX-License-Identifier: GPL-2.0-or-later
"""The main process of a service whose other processes outlive it."""

from __future__ import annotations

import pytest

from ssi.node.base.marks import NO_MAIN, Mark
from ssi.node.services.init.mains import Descendant, choose_mains


def process(pid: int, *, parent: int = 1, main: int = 0, named: bool = True) -> Descendant:
    return Descendant(pid, parent, Mark(7, 1, service=True, name=9, main=main), named)


@pytest.mark.parametrize(
    ("processes", "mains"),
    [
        ([process(10), process(11, parent=10)], {10}),
        ([process(10), process(11, named=False)], {10}),
        ([process(10, named=False), process(11, parent=10, named=False)], {10}),
        ([process(10), process(5, main=4), process(6, main=NO_MAIN)], {10}),
        ([process(5, main=4)], set()),
        ([process(10, main=10, named=False), process(11, named=False)], {10}),
        ([process(10, main=10), process(11)], {10, 11}),
    ],
    ids=["a fork", "a helper", "a wrapper", "former sessions", "a failed start", "a reload",
         "a second instance"],
)  # fmt: skip
def test_the_main_processes(processes: list[Descendant], mains: set[int]) -> None:
    assert choose_mains(processes) == mains
