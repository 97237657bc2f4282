# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that the target's CPU has all the instructions that the source's CPU has.

A program chooses its instructions only once, when it starts.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable

from ssi.node.base.settings import UML, name_hypervisor
from ssi.node.base.smallfiles import read_text
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.process.local.remedies import Remedy

INSTRUCTIONS = (
    "abm",
    "adx",
    "aes",
    "amx",
    "avx",
    "bmi",
    "f16c",
    "fma",
    "gfni",
    "movbe",
    "pclmul",
    "popcnt",
    "rdrand",
    "rdseed",
    "rtm",
    "sha_ni",
    "sse",
    "ssse",
    "vaes",
    "vpclmul",
    "xsave",
)
"""The prefixes of the flags that matter to programs. The others vary with the host's kernel."""


ARCHITECTURES = {"um": "User-Mode Linux", "x86": "an x86 kernel"}


def name_architecture() -> str:
    """Return this kernel's key in ARCHITECTURES."""
    return "um" if name_hypervisor() == UML else "x86"


def read_cpu() -> list[str]:
    """Return all flags of this node's CPU."""
    lines = (line.partition(":") for line in read_text("/proc/cpuinfo").splitlines())
    return next((words.split() for name, _, words in lines if name.strip() == "flags"), [])


@functools.cache
def list_instructions() -> list[str]:
    """Return the flags of the instructions that this node's programs may use."""
    return [flag for flag in read_cpu() if flag.startswith(INSTRUCTIONS)]


def check_instructions(flags: Iterable[str], source: int, target: int) -> None:
    """Raise CannotMove if a process of `source` would meet an illegal instruction here."""
    if missing := set(flags).difference(list_instructions()):
        words = " ".join(sorted(missing)[:5])
        raise CannotMove(
            f"the CPU of node{target} lacks features that node{source} has: {words}",
            hint=Remedy.OTHER_NODE,
        )
