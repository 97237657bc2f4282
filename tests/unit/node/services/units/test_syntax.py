# SPDX-License-Identifier: GPL-2.0-or-later
"""Unit files, environment files and calendar events mean what systemd's manual says."""

from __future__ import annotations

import pytest

from ssi.common.errors import UsageError
from ssi.node.services.units.checks import find_fault, list_ignored
from ssi.node.services.units.syntax import (
    expand_specifiers,
    expand_variables,
    parse_environment,
    parse_span,
)
from support.units import make_unit


def test_commands() -> None:
    unit = make_unit(
        "ExecStart=/gone",
        "ExecStart=",
        "Type=oneshot",
        "ExecStart=-@/bin/a name \\",
        "# --old \\",
        """  --x="b c" 'd ; e' \\; \\x41 ; /bin/f""",
    )
    assert [(one.flags, *one.words) for one in unit.commands("ExecStart")] == [
        ("-@", "/bin/a", "name", "--x=b c", "d ; e", ";", "A"),
        ("", "/bin/f"),
    ]


def test_variables_and_specifiers() -> None:
    given = {"A": """-x "a b" *"""}
    words = [expand_variables(word, given) for word in ("$A", "=${A}", "$B", "$$A", "x$A")]
    assert words == [["-x", "a b", "*"], ['=-x "a b" *'], [], ["$A"], ["x$A"]]
    expanded = expand_specifiers("%p %i %I %H %%i", "db@17-main.service", {"H": "node2"})
    assert expanded == "db 17-main 17/main node2 %i"


def test_an_environment_file() -> None:
    text = """# A=no\nA = yes \nB="-a \\\n-b"\nC="say \\"hi\\" \\n"\n"""
    text += """D='$x\ny'\nE=a\\ b\nF=\nexport G=1\n"""
    assert parse_environment(text) == {
        "A": "yes",
        "B": "-a -b",
        "C": 'say "hi" \\n',
        "D": "$x\ny",
        "E": "a b",
        "F": "",
    }


def test_time_spans() -> None:
    assert [parse_span(text) for text in ("5", "1min 30s", "100ms", "2h30")] == [5, 90, 0.1, 7230]
    for text in "", "soon", "5 parsecs", "-1":
        with pytest.raises(UsageError):
            parse_span(text)


@pytest.mark.parametrize(
    "line",
    [
        "Type=forkin",
        "TimeoutSec=x",
        "LimitNOFILE=many",
        "KillSignal=BANG",
        "ProtectSystem=ja",
        "ExecStop='",
        "ExecStart=/bin/second",
        "RootDirectory=/srv",
        "CapabilityBoundingSet=~CAP_X",
    ],
)
def test_a_wrong_setting_refuses_the_unit(line: str) -> None:
    assert not find_fault(make_unit("ExecStart=/bin/true"))
    assert find_fault(make_unit("ExecStart=/bin/true", line))


def test_settings_without_effect_are_named() -> None:
    unit = make_unit("ExecStart=/bin/a", "Type=dbus", "Usr=x", "X-Own=1", "[Sevrice]", "User=x")
    assert list_ignored(unit) == ["Type=dbus", "Usr=", "User="]
