# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's proxies, as apt and a set-up script in a node see them."""

from __future__ import annotations

import subprocess

SETTINGS = """\
Acquire::http::Proxy "http://127.0.0.1:1";
Acquire::ftp::Proxy "http://apt.example:3142";
"""


def test_a_project_gets_the_proxies_except_that_on_the_loopback(builder):
    home = builder.person.home
    (home / "apt.conf").write_text(SETTINGS)
    (home / "ssi.toml").write_text('nodes = 1\npackages = ["hello"]\nsetup = "setup"\n')
    (home / "setup").write_text("{ hello; echo $ftp_proxy; apt-config dump; } >/root/seen\n")
    variables = f"APT_CONFIG={home}/apt.conf", "ftp_proxy=http://variable.example"
    start = builder.person.start(
        ["env", *variables, "ssi", "start"], stderr=subprocess.PIPE, text=True
    )
    said = start.communicate()[1]
    assert start.returncode == 0, said
    try:
        seen = builder("exec", "1", "cat", "seen")
    finally:
        builder("rm", "1")
    assert "Acquire::http::Proxy left out" in said
    assert seen.startswith("Hello, world!\nhttp://variable.example\n")
    assert [line in seen for line in SETTINGS.splitlines()] == [False, True]
