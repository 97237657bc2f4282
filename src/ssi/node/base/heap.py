# SPDX-License-Identifier: GPL-2.0-or-later
"""Limits ssid's heap, which would otherwise keep old garbage and stay at its peak size."""

from __future__ import annotations

import ctypes
import gc
import sys

from ssi.node.base.idle import IDLE_MODE
from ssi.node.base.libc import LIBC
from ssi.node.base.smallfiles import replace_file
from ssi.node.base.surviving import surviving

TRIM_S = 10.0
BLOCKS = "/run/ssi/heap-blocks"
"""The number of blocks in use. Unlike the process's size, it tells a leak from fragmentation."""

_M_ARENA_MAX = -8


def use_one_arena() -> None:
    """Let all threads share one arena; call this before the first thread starts.

    Each further arena keeps its own peak, and only the thread with Python's lock allocates.
    """
    LIBC.mallopt(_M_ARENA_MAX, 1)


async def trim() -> None:
    """Give the heap's free pages back to the kernel and write `BLOCKS`, until cancelled."""
    while True:
        # Python would not look at old objects for half an hour. The loaded modules are frozen.
        gc.collect()
        LIBC.malloc_trim(ctypes.c_size_t(0))
        with surviving("record the size of the heap"):
            replace_file(BLOCKS, b"%d\n" % sys.getallocatedblocks())
        await IDLE_MODE.wait_poll(TRIM_S)
