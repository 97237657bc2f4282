# SPDX-License-Identifier: GPL-2.0-or-later
"""Users and groups of the root: ssid's own C library knows only the ramdisk's accounts."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.node.root import SYSROOT
from ssi.node.smallfiles import read_text


@dataclasses.dataclass(frozen=True, slots=True)
class Account:
    """The account under which a program runs."""

    user: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str


def _list_lines(path: Path, least: int) -> Iterator[list[str]]:
    for line in read_text(path).split("\n"):
        words = line.split(":")
        if len(words) >= least and words[2].isdigit():
            yield words


def find_account(user: str, group: str = "", root: Path = SYSROOT) -> Account:
    """Return the account of `user`, with `group` or the primary group; raises SsiError, OSError.

    `user` and `group` may be numbers.
    """
    groups = list(_list_lines(root / "etc/group", 4))
    found = next(
        (words for words in _list_lines(root / "etc/passwd", 7) if user in {words[0], words[2]}),
        None,
    )
    if found is None:
        raise SsiError(f"there is no user {user!r}", hint="/etc/passwd lists the users")
    name, uid, gid, home = found[0], int(found[2]), int(found[3]), found[5]
    if group:
        named = [int(words[2]) for words in groups if group in {words[0], words[2]}]
        if not named:
            raise SsiError(f"there is no group {group!r}", hint="/etc/group lists the groups")
        gid = named[0]
    more = {int(words[2]) for words in groups if name in words[3].split(",")}
    return Account(name, uid, gid, tuple(sorted({gid, *more})), home)
