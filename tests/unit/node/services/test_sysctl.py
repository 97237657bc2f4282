# SPDX-License-Identifier: GPL-2.0-or-later
"""The order and syntax of sysctl.d."""

from __future__ import annotations

import fnmatch
from functools import partial

from ssi.node.services.sysctl import is_reserved, order_files, parse_settings, plan_writes


def test_files_are_read_by_name_and_etc_hides_a_packages_file():
    names = {
        "/etc/sysctl.d": ["50.conf", "10.conf", "README"],
        "/usr/lib/sysctl.d": ["50.conf", "20.conf"],
    }
    assert order_files(names) == [
        "/etc/sysctl.d/10.conf",
        "/usr/lib/sysctl.d/20.conf",
        "/etc/sysctl.d/50.conf",
        "/etc/sysctl.conf",
    ]


def test_syntax():
    text = "# a\n ; b\n-a.b/1.c = 1 2 \n/a/b.1/c=x=y\nnonsense\na/../../b=1\n=1\n"
    settings, errors = parse_settings("f", text)
    assert [(one.key, one.value, one.may_fail) for one in settings] == [
        ("a/b.1/c", "1 2", True),
        ("a/b.1/c", "x=y", False),
    ]
    assert errors == [f"f, line {number}: expected KEY = VALUE" for number in (5, 6, 7)]


def test_the_last_line_wins_and_a_glob_spares_named_keys():
    settings, _ = parse_settings("f", "a.x=1\nb=1\na.*=2\n-a.y\nb=3")
    writes = plan_writes(settings, partial(fnmatch.filter, ["a/x", "a/y", "a/z"]))
    assert [(key, one.value) for key, one in writes.items()] == [
        ("a/x", "1"),
        ("a/z", "2"),
        ("b", "3"),
    ]


def test_the_clusters_own_keys_are_reserved():
    assert is_reserved("kernel/pid_max")
    assert is_reserved("net/ipv4/conf/eth0.1/rp_filter")
    assert not is_reserved("vm/max_map_count")
