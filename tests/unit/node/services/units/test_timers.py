# SPDX-License-Identifier: GPL-2.0-or-later
"""When timers elapse. systemd-analyze judges the calendar events and the time spans."""

import datetime as dt
import re
import subprocess
import zoneinfo
from dataclasses import replace

import pytest

from ssi.common.errors import UsageError
from ssi.node.services.units.calendar import find_next, parse_event
from ssi.node.services.units.syntax import parse_span
from ssi.node.services.units.timers import Times, find_elapse
from support.tree import find_tool
from support.units import make_unit

ZONE = "Europe/Berlin"
EVENTS = """
minutely|hourly|daily|weekly|monthly|quarterly|yearly|semiannually|semi-annually|bi-annually
*:09,39|*-*-* 6,18:00|*:*:0/10|Sun *-*-1..7 1:00:00|Thu..Fri 9:00 UTC|*-02~01|02-29|2025-1-1
02:30|Mon *-05~07/1|Sat,Sun 8..17/3:15|28-03-05|99-1-1|@1900000000|*:*:20.5|*:*:1.25/7.5|*:0/20
Wed, 17:48|mon-wed|Monday *-12-* 17:00|*-*-31|2030/2-1-1|daily Asia/Tokyo|*:*:5..7|*-1/2-1,3
dayly|25:00|*-13-01|*:0/0|Fri..Mon|*:*:60|Monkey
"""
SPANS = "5|1min 30s|100ms|2h30|1.5h|2 weeks|3M|1y 2d|55s500ms|.5s|7\u03bcs|+3s|soon|5 parsecs|1..5"
MOMENTS = {
    "a Tuesday": "2026-02-10T12:30:15Z",
    "before spring's gap": "2026-03-29T00:59:30Z",
    "before autumn's repeated hour": "2026-10-25T00:10:00Z",
    "in autumn's repeated hour": "2026-10-25T01:10:00Z",
}


def analyze(*words):
    argv = [find_tool("systemd-analyze", "systemd"), *words]
    return subprocess.run(
        argv, env={"TZ": ZONE}, capture_output=True, text=True, check=False
    ).stdout


def ask_systemd(text, now):
    said = analyze("calendar", f"--base-time=@{now:.0f}", text)
    moment = re.search(r"in UTC\): \w+ (.*) UTC", said)
    return moment[1] if moment else "never" if "never" in said else "wrong"


def ask_ssid(text, now):
    try:
        event = parse_event(text)
    except UsageError:
        return "wrong"
    moment = find_next(event, now, zoneinfo.ZoneInfo(event.zone or ZONE))
    return f"{dt.datetime.fromtimestamp(moment, dt.UTC):%F %T}" if moment else "never"


@pytest.mark.parametrize("moment", MOMENTS)
def test_calendar_events_are_systemds(moment):
    now = dt.datetime.fromisoformat(MOMENTS[moment]).timestamp()
    texts = re.split(r"[|\n]", EVENTS.strip())
    assert {one: ask_ssid(one, now) for one in texts} == {
        one: ask_systemd(one, now) for one in texts
    }


@pytest.mark.parametrize("text", SPANS.split("|"))
def test_time_spans_are_systemds(text):
    if said := re.search(r"s: (\d+)", analyze("timespan", text)):
        assert round(parse_span(text) * 1e6) == int(said[1])
    else:
        with pytest.raises(UsageError):
            parse_span(text)


DAY = 86400
NOW = 20_000 * DAY + 100
STARTED = Times(booted=NOW, began=NOW)


def test_a_repeating_timer_counts_from_its_last_elapse_although_that_is_long_ago():
    timer = make_unit("OnBootSec=1min", "OnUnitActiveSec=1h", name="a.timer")
    assert find_elapse(timer, STARTED, 0, {}) == NOW + 60
    restarted = replace(STARTED, elapsed=NOW + 61, began=NOW + DAY)
    assert find_elapse(timer, restarted, NOW + 61, {}) == NOW + 3661


@pytest.mark.parametrize(("persistent", "due"), [("yes", NOW), ("no", NOW - 100 + DAY)])
def test_only_a_persistent_timer_catches_up(persistent, due):
    timer = make_unit("OnCalendar=daily", f"Persistent={persistent}", name="a.timer")
    assert find_elapse(timer, STARTED, NOW - 3 * DAY, {"": dt.UTC}) == due
