# SPDX-License-Identifier: GPL-2.0-or-later
"""The root recovers although a survivor's dlm_controld reads a death and its fence at once."""

from __future__ import annotations

import pytest

from support.clusters import Ssi, run_in_ramdisk, started, wait_until

pytestmark = pytest.mark.long

FENCED = "fence status 3 receive"


def test_the_lockspace_hears_of_a_death_before_its_fence(ssi: Ssi) -> None:
    """In the other order the lockspace waits for ever if a second begins between the two."""
    with started(ssi, 3) as trio:

        def dump(node: int) -> str:
            return run_in_ramdisk(trio, node, "dlm_tool dump").out

        assert run_in_ramdisk(trio, 2, "kill -STOP $(pidof dlm_controld)").status == 0
        trio.crash(3)
        wait_until(lambda: FENCED in dump(1), "node1 has fenced node3")
        assert run_in_ramdisk(trio, 2, "kill -CONT $(pidof dlm_controld)").status == 0
        trio.run(2, "touch", "/root/recovered")
        wait_until(lambda: FENCED in dump(2), "node2 has heard of the fence")
        assert "remove nodeid 3 reason" in dump(2).partition(FENCED)[0]
