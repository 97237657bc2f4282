# SPDX-License-Identifier: GPL-2.0-or-later
"""A page fault at the end of a run of written pages maps further pages (uml-fault-ahead.patch)."""

from support.marks import only_with

pytestmark = only_with("uml")

# Writes the first 40 pages of a mapping, and prints how many pages are resident.
WRITES = """
import ctypes, mmap, sys
SET_THP_DISABLE, PAGES = 41, 256
libc = ctypes.CDLL(None)
assert not libc.prctl(SET_THP_DISABLE, *map(ctypes.c_long, (int(sys.argv[1]), 0, 0, 0)))
area = mmap.mmap(-1, PAGES * 4096, flags=mmap.MAP_PRIVATE)
for page in range(40):
    area[page * 4096] = 1
resident = (ctypes.c_ubyte * PAGES)()
start = ctypes.byref(ctypes.c_char.from_buffer(area))
assert not libc.mincore(start, ctypes.c_size_t(len(area)), resident)
print(sum(one & 1 for one in resident))
"""


def test_at_most_32_further_pages_are_mapped(trio):
    assert 40 < int(trio.python(2, WRITES, "0")) <= 40 + 32


def test_a_process_that_disables_huge_pages_gets_only_what_it_writes(trio):
    assert int(trio.python(2, WRITES, "1")) == 40
