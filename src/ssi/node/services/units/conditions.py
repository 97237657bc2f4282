# SPDX-License-Identifier: GPL-2.0-or-later
"""Evaluates a unit's Condition and Assert settings."""

from __future__ import annotations

import fnmatch
import glob
import os
from collections.abc import Callable
from pathlib import Path

from ssi.node.base.settings import name_hypervisor
from ssi.node.services.units.syntax import parse_flag
from ssi.node.services.units.unit import Unit
from ssi.node.userland.inside import in_userland


def _is_writable(path: str) -> bool:
    return Path(path).exists() and not os.statvfs(path).f_flag & os.ST_RDONLY


def _is_virtual(kind: str) -> bool:
    hypervisor = name_hypervisor()
    flag = parse_flag(kind)
    if flag is not None:
        return bool(hypervisor) == flag
    return bool(hypervisor) and kind in {"vm", hypervisor}


TESTS: dict[str, Callable[[str], object]] = {
    "PathExists": os.path.exists,
    "PathExistsGlob": glob.glob,
    "PathIsDirectory": os.path.isdir,
    "PathIsSymbolicLink": os.path.islink,
    "PathIsMountPoint": os.path.ismount,
    "PathIsReadWrite": _is_writable,
    "DirectoryNotEmpty": lambda path: os.path.isdir(path) and os.listdir(path),
    "FileNotEmpty": lambda path: Path(path).is_file() and Path(path).stat().st_size,
    "FileIsExecutable": lambda path: Path(path).is_file() and os.access(path, os.X_OK),
    "Virtualization": _is_virtual,
    "Host": lambda pattern: fnmatch.fnmatch(os.uname().nodename, pattern),
    "Architecture": lambda name: name in {"x86-64", "native"},
    "User": lambda name: name in {"root", "0", "@system"},
    "ACPower": parse_flag,
    "FirstBoot": lambda flag: not parse_flag(flag),
    # A node has all capabilities, and neither a security module nor an option for a unit.
    "Capability": bool,
    "Security": lambda _: False,
    "KernelCommandLine": lambda _: False,
    "NeedsUpdate": lambda _: False,
}


def _holds(name: str, value: str) -> bool:
    value = value.removeprefix("|")
    return bool(TESTS[name](value.removeprefix("!"))) != value.startswith("!")


async def find_unmet(unit: Unit, kind: str) -> str:
    """Return a setting of the kind ``Condition`` or ``Assert`` that forbids a start, or ""."""
    name_hypervisor()  # fills the cache, because the thread must not read /proc
    return await in_userland(lambda: _find_unmet(unit, kind))


def _find_unmet(unit: Unit, kind: str) -> str:
    given = [(name, value) for name in TESTS for value in unit.all(kind + name)]
    unmet = [one for one in given if not _holds(*one)]
    # Of the settings that begin with |, one is enough.
    if any(one[1].startswith("|") and one not in unmet for one in given):
        unmet = [one for one in unmet if not one[1].startswith("|")]
    return next((f"{kind}{name}={value} was not met" for name, value in unmet), "")
