# SPDX-License-Identifier: GPL-2.0-or-later
"""Fuzzes the I/O proxy, the switch and the launcher under ASan and UBSan, for FUZZ_MINUTES in all.

Each round has a new sandbox and the next seed, from FUZZ_SEED on. The seed fixes the fuzzer's
choices, but not the timing of the program's children.
"""

from __future__ import annotations

import functools
import itertools
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from fuzz import ioproxy, launcher, switch
from fuzz.mutation import Dice
from ssi.host.build.compiled import LAUNCHER
from ssi.host.paths import NATIVE
from support.ioproxies import compile_ioproxy
from support.sandbox import compile_sanitized, run_confined

SEED = int(os.environ.get("FUZZ_SEED", "1"))
DURATION_S = 60 * float(os.environ.get("FUZZ_MINUTES", "1"))

pytestmark = pytest.mark.timeout(DURATION_S + 600)


def run_rounds(program: Path, fuzz: Callable[[Dice], None], share: float) -> None:
    deadline = time.monotonic() + share * DURATION_S
    for seed in itertools.count(SEED):
        try:
            run_confined(program, functools.partial(fuzz, Dice(seed)))
        except pytest.fail.Exception as failure:
            pytest.fail(f"{failure}\nrepeat with: make fuzz SEED={seed} MINUTES=0", pytrace=False)
        if time.monotonic() > deadline:
            return


def test_ioproxy(tmp_path: Path) -> None:
    run_rounds(compile_ioproxy(tmp_path), ioproxy.fuzz, 0.7)


def test_switch(tmp_path: Path) -> None:
    program = compile_sanitized([NATIVE / "switch/switch.c"], tmp_path / "switch")
    run_rounds(program, switch.fuzz, 0.15)


def test_launcher(tmp_path: Path) -> None:
    run_rounds(compile_sanitized(LAUNCHER.sources, tmp_path / "launcher"), launcher.fuzz, 0.15)
