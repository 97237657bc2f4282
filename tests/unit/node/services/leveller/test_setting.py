# SPDX-License-Identifier: GPL-2.0-or-later
"""Whether the leveller works, on which nodes, and for which processes."""

from __future__ import annotations

from ssi.node.services.leveller.setting import ALL, EVERYTHING, Setting, name_node, parse_setting


def test_by_default_it_is_on_for_those_who_want_it() -> None:
    setting = Setting({})
    assert setting.is_on
    assert setting.includes(5)
    assert not setting.takes_everything


def test_switches() -> None:
    assert not Setting({ALL: "off"}).includes(1)
    assert Setting({EVERYTHING: "on"}).takes_everything
    one = Setting({name_node(2): "off"})
    assert (one.includes(1), one.includes(2)) == (True, False)


def test_reads_what_was_kept() -> None:
    text = "loadlevel/all=off\nloadlevel/node3=on\nother=on\nloadlevel/everything=maybe\nx\n"
    assert parse_setting(text) == {ALL: "off", name_node(3): "on"}
