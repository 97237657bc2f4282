# SPDX-License-Identifier: GPL-2.0-or-later
"""The version of the kernel's interface, and the patches that no feature's tests cover."""

from __future__ import annotations

import pytest

from ssi.common import uapi
from support.programs import check_renumbered, install, list_missing_features


@pytest.mark.short
def test_the_kernel_reports_its_version_and_has_all_features(trio):
    program = f"import ctypes; print(ctypes.CDLL(None).prctl({uapi.PR_GET_VERSION}, 0, 0, 0, 0))"
    assert int(trio.python(1, program)) == uapi.VERSION
    assert not list_missing_features(trio)


def test_the_private_numbers_work(trio):
    check_renumbered(trio)


def test_a_writer_does_not_spin_until_the_next_jiffy(trio, tmp_path):
    script = "mount -t tmpfs none /mnt && cd /mnt && exec $0 spin"
    said = trio.run(
        1, "unshare", "--mount", "sh", "-c", script, install(trio, "faulting", tmp_path)
    )
    charged, _, rounds = said.split()
    assert int(charged) < int(rounds) / 2


def test_a_process_that_pins_a_page_is_not_taken_for_a_parent_proxy(trio, tmp_path):
    assert trio.run(1, install(trio, "faulting", tmp_path), "parent") == "same\n"
