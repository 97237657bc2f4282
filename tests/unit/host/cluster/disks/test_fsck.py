# SPDX-License-Identifier: GPL-2.0-or-later
"""Lines that fsck.gfs2 has printed after a crash."""

from ssi.host.cluster.disks.fsck import UNCORRECTED, Finding, judge

CUT_SHORT = """\
Starting pass1
\r3 percent complete.\rFound invalid inode at block 122435 (0x1de43)
Block 122435 (0x1de43) was 'DINODE', should be FREE.
The bitmap inconsistency was ignored.
Block 122435 (0x1de43) bitmap says 3 (inode) but FSCK saw 0 (free)
RG #97436 (0x17c9c) Inode count inconsistent: is 1953 should be 1951
"""


def test_an_inode_without_content_and_name_is_no_damage():
    assert judge(UNCORRECTED, CUT_SHORT) is Finding.UNTIDY
    assert judge(UNCORRECTED, CUT_SHORT + "any other line") is Finding.DAMAGED


def test_a_file_without_a_name_is_damage_unless_it_is_empty():
    found, left = "Found unlinked inode at 1065059 (0x104063)\n", "Unlinked inode left unlinked\n"
    assert judge(UNCORRECTED, f"{found}Unlinked inode has zero size\n{left}") is Finding.UNTIDY
    assert judge(UNCORRECTED, found + left) is Finding.DAMAGED
