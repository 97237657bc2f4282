# SPDX-License-Identifier: GPL-2.0-or-later
"""Unit files, environment files and calendar events mean what systemd's manual says."""

from __future__ import annotations

import datetime as dt

import pytest

from ssi.common.errors import UsageError
from ssi.node.services.units.checks import find_fault, list_ignored
from ssi.node.services.units.syntax import (
    expand_specifiers,
    expand_variables,
    parse_environment,
    parse_span,
)
from ssi.node.services.units.timers import find_elapse, find_next, parse_event
from support.units import make_unit


def test_commands() -> None:
    unit = make_unit(
        "ExecStart=/gone", "ExecStart=", "Type=oneshot",
        "ExecStart=-@/bin/a name \\", "# --old \\", """  --x="b c" 'd ; e' \\; \\x41 ; /bin/f""",
    )  # fmt: skip
    assert [(one.flags, *one.words) for one in unit.commands("ExecStart")] == [
        ("-@", "/bin/a", "name", "--x=b c", "d ; e", ";", "A"), ("", "/bin/f"),
    ]  # fmt: skip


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
        "A": "yes", "B": "-a -b", "C": 'say "hi" \\n', "D": "$x\ny", "E": "a b", "F": "",
    }  # fmt: skip


def test_time_spans() -> None:
    assert [parse_span(text) for text in ("5", "1min 30s", "100ms", "2h30")] == [5, 90, 0.1, 7230]
    for text in "", "soon", "5 parsecs", "-1":
        with pytest.raises(UsageError):
            parse_span(text)


@pytest.mark.parametrize(
    "line",
    ["Type=forkin", "TimeoutSec=x", "LimitNOFILE=many", "KillSignal=BANG", "ProtectSystem=ja",
     "ExecStop='", "ExecStart=/bin/second", "RootDirectory=/srv", "CapabilityBoundingSet=~CAP_X"],
)  # fmt: skip
def test_a_wrong_setting_refuses_the_unit(line: str) -> None:
    assert not find_fault(make_unit("ExecStart=/bin/true"))
    assert find_fault(make_unit("ExecStart=/bin/true", line))


def test_settings_without_effect_are_named() -> None:
    unit = make_unit("ExecStart=/bin/a", "Type=dbus", "Usr=x", "X-Own=1", "[Sevrice]", "User=x")
    assert list_ignored(unit) == ["Type=dbus", "Usr=", "User="]


NOW = dt.datetime(2026, 2, 10, 12, 30, 15, tzinfo=dt.UTC).timestamp()  # a Tuesday


@pytest.mark.parametrize(
    ("text", "wanted"),
    [("daily", "2026-02-11 00:00:00"), ("weekly", "2026-02-16 00:00:00"),
     ("quarterly", "2026-04-01 00:00:00"), ("*:09,39", "2026-02-10 12:39:00"),
     ("*-*-* 6,18:00", "2026-02-10 18:00:00"), ("*:*:0/10", "2026-02-10 12:30:20"),
     ("Sun *-*-1..7 1:00:00", "2026-03-01 01:00:00"), ("Thu..Fri 9:00 UTC", "2026-02-12 09:00:00"),
     ("*-02~01", "2026-02-28 00:00:00"), ("02-29", "2028-02-29 00:00:00"), ("2025-1-1", None)],
)  # fmt: skip
def test_calendar_events(text: str, wanted: str | None) -> None:
    moment = find_next(parse_event(text), NOW, dt.UTC)
    assert (moment and f"{dt.datetime.fromtimestamp(moment, dt.UTC):%F %T}") == wanted


@pytest.mark.parametrize("text", ["", "dayly", "25:00", "*-13-01", "*:0/0"])
def test_a_wrong_calendar_event(text: str) -> None:
    with pytest.raises(UsageError):
        parse_event(text)


def test_a_timer_counts_from_its_last_elapse() -> None:
    timer = make_unit("OnBootSec=1min", "OnUnitActiveSec=1h", name="a.timer")
    bases = {"OnActiveSec": NOW, "OnBootSec": NOW}
    assert find_elapse(timer, 0, bases, {}) == NOW + 60
    assert find_elapse(timer, NOW + 61, {**bases, "OnUnitActiveSec": NOW + 61}, {}) == NOW + 3661
    daily = make_unit("OnCalendar=daily", name="a.timer")
    assert find_elapse(daily, NOW - 3 * 86400, bases, {"": dt.UTC}) < NOW, "one was missed"
