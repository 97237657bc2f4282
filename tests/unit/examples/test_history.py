# SPDX-License-Identifier: GPL-2.0-or-later
"""The etcd example's check agrees with a search through all orders."""

import itertools
import math
import random
import runpy

from ssi.host.paths import TOP

HISTORY = runpy.run_path(str(TOP / "examples/etcd/history.py"))


def is_valid(order):
    value = 0
    for one in order:
        value = one.value if one.writes else value
        if one.value != value:
            return False
    return not any(later.end < one.start for one, later in itertools.combinations(order, 2))


def test_random_histories():
    dice, verdicts = random.Random(1), set()
    for _ in range(2000):
        history = []
        for writes, value in (True, 1), (True, 2), *((False, dice.randrange(3)) for _ in range(3)):
            start, is_lost = dice.random(), writes and dice.random() < 0.2
            end = math.inf if is_lost else start + dice.random() / 2
            history.append(HISTORY["Operation"](1, writes, value, start, end))
        verdicts.add(verdict := any(map(is_valid, itertools.permutations(history))))
        assert verdict == (not HISTORY["find_violations"](history)), history
    assert verdicts == {True, False}
