# SPDX-License-Identifier: GPL-2.0-or-later
"""Interprets the report of `fsck.gfs2 -n`. A line that is not known here counts as damage."""

from __future__ import annotations

import enum
import re

UNCORRECTED = 4

_HARMLESS = re.compile(
    r"""
    # The progress.
      (Initializing|Starting|Reconciling)\ .* | \w+\ completed\ in\ .* | fsck.gfs2\ complete
    | Validating\ resource\ group\ index\. | Level\ 1\ resource\ .* | \(level\ 1\ passed\)
    # Blocks that no file has, such as those of a deleted file that a crashed node had open.
    | Block\ .*\ but\ FSCK\ saw\ 0\ \(free\) | Bitmap\ at\ block\ .*\ left\ inconsistent
    | RG\ .*\ count\ inconsistent:\ .* | Resource\ group\ counts\ left\ inconsistent
    # A file whose creation a crash has cut short. A name for that block would add other lines.
    | Found\ invalid\ inode\ at\ block\ .* | Block\ .*\ was\ 'DINODE',\ should\ be\ FREE\.
    | The\ bitmap\ inconsistency\ was\ ignored\.
    # The sums for `df`.
    | The\ statfs\ file\ (is\ wrong:|was\ not\ fixed\.) | \w+\ statfs\ values:
    | (blocks|free|dinodes):\ .*
    """,
    re.VERBOSE,
)

_EMPTY_ORPHAN = re.compile(
    r"Found unlinked inode at .*\s+Unlinked inode has zero size\s+Unlinked inode left unlinked"
)
"""A new file that had no name yet at a crash. Without the second line, data has lost its name."""


class Finding(enum.Enum):
    """The state of a file system."""

    SOUND = enum.auto()
    UNTIDY = enum.auto()
    """All files are intact, but some free space is not counted as such."""
    DAMAGED = enum.auto()


def judge(status: int, report: str) -> Finding:
    """Return the meaning of fsck's exit status and output."""
    if status == 0:
        return Finding.SOUND
    report = _EMPTY_ORPHAN.sub("", report)
    lines = map(str.strip, re.sub(r"\d+ percent complete\.", "", report).splitlines())
    # Wrong counts in a resource group are real damage unless unused blocks explain them.
    is_explained = "RG #" not in report or "FSCK saw 0" in report
    is_harmless = is_explained and all(_HARMLESS.fullmatch(line) for line in lines if line)
    return Finding.UNTIDY if status == UNCORRECTED and is_harmless else Finding.DAMAGED
