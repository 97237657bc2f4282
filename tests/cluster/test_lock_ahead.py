# SPDX-License-Identifier: GPL-2.0-or-later
"""GFS2 locks files ahead of a pass over their directory (gfs2-lock-ahead.patch)."""

import pytest

MAKE = "mkdir $0 && cd $0 && for i in $(seq 100); do echo $1 >$i; done"

# Passes over the first files of a directory, and prints for how many of them it had to wait.
WAITS = """
import os, resource, sys
def has_waited(name):
    before = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
    os.stat(name)
    return resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw > before
os.chdir(sys.argv[1])
print(sum(map(has_waited, os.listdir()[: int(sys.argv[2])])))
"""


@pytest.mark.short
def test_a_pass_over_a_directory_finds_files_locked_already(trio):
    trio.run(1, "sh", "-c", MAKE, "/root/ahead", "old")
    assert int(trio.python(2, WAITS, "/root/ahead", "100")) < 80


@pytest.mark.short
def test_a_file_that_was_locked_ahead_shows_a_later_write(trio):
    trio.run(1, "sh", "-c", MAKE, "/root/changed", "old")
    trio.python(2, WAITS, "/root/changed", "2")
    trio.run(3, "sh", "-c", "for file in /root/changed/*; do echo new >$file; done")
    assert trio.run(2, "grep", "-rh", "", "/root/changed") == 100 * "new\n"


def test_a_tree_is_removed_while_two_nodes_pass_over_it(trio):
    script = f"""
    for round in 1 2 3; do
        sh -c '{MAKE}' /root/passed x
        for node in 2 3; do onnode $node grep -rsq y /root/passed & done
        rm -r /root/passed
        wait
    done
    """
    trio.run(1, "sh", "-ec", script)
    assert trio.try_run(3, "test", "-e", "/root/passed").status == 1
