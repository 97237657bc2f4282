# SPDX-License-Identifier: GPL-2.0-or-later
"""Which paths of /proc and /sys a target can reopen, and under which name."""

from __future__ import annotations

import pytest

from ssi.node.migration.files.kernelfiles import is_portable, parse

HOLDER, RELATIVE, OUTSIDER = 40000, 40001, 70000
MOVING = HOLDER, RELATIVE


@pytest.mark.parametrize("name", ["/process", "/system/x", "/proc/.ssi/7-7/goto", "pipe:[7]"])
def test_other_files_are_left_alone(name):
    assert parse(name) is None


@pytest.mark.parametrize(
    ("name", "there"),
    [
        ("/proc", "/proc"),
        ("/proc/stat (deleted)", "/proc/stat"),
        ("/run/ssi/proc/stat", "/run/ssi/proc/stat"),
        ("/sys/fs/cgroup/7/cpu.max", "/sys/fs/cgroup/7/cpu.max"),
        (f"/run/ssi/proc/{HOLDER}/maps", f"/run/ssi/proc/{HOLDER}/maps"),
        (f"/proc/{RELATIVE}/stat", f"/run/ssi/proc/{RELATIVE}/stat"),
        (f"/run/ssi/proc/{OUTSIDER}/task/9/stat", f"/proc/{OUTSIDER}/task/9/stat"),
    ],
)
def test_a_path_on_the_target(name, there):
    path = parse(name)
    assert is_portable(path, HOLDER, MOVING, to_leave=True)
    assert path.locate(MOVING) == there


@pytest.mark.parametrize(
    ("name", "to_leave"),
    [
        (f"/run/ssi/proc/{RELATIVE}/maps", True),
        (f"/run/ssi/proc/{HOLDER}/task/{HOLDER + 9}/stat", True),
        ("/run/ssi/proc/2/stat", True),
        (f"/proc/{OUTSIDER}/stat", False),
    ],
)
def test_a_path_that_would_fail_or_name_another_process(name, to_leave):
    assert not is_portable(parse(name), HOLDER, MOVING, to_leave=to_leave)
