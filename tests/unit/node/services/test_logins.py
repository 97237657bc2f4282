# SPDX-License-Identifier: GPL-2.0-or-later
"""From utmp to the files of sessions."""

from __future__ import annotations

from ssi.node.services.logins import UTMP, Login, is_stale, parse_utmp, render_session


def test_ended_logins_are_left_out_and_no_field_adds_a_line():
    ended = UTMP.pack(8, 10, b"pts/1", b"me", b"", 1)
    user = UTMP.pack(7, 11, b"pts/0", b"me", b"host\nUID=0\0old", 2)
    assert len(user) == 384
    assert list(parse_utmp(ended + user + user[:9])) == [Login(11, "pts/0", "me", "host?UID?0", 2)]


def test_a_console_is_known_by_its_node_and_its_owner():
    lines = render_session(Login(11, "tty0", "", "", 2, 1000), 2, {1000: "me"}).split()
    assert {"REMOTE_HOST=node2", "USER=me", "UID=1000"} <= set(lines)


def test_sessions_end_with_their_login_or_their_node():
    names = "n1s1", "n1s2", "n2s1", "n3s1", "c1", ".n3"
    assert [name for name in names if is_stale(name, 1, ["n1s1"], [1, 2])] == ["n1s2", "n3s1"]
