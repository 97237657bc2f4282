# SPDX-License-Identifier: GPL-2.0-or-later
"""When a timer elapses next: systemd.timer(5), and the calendar events of systemd.time(7)."""

from __future__ import annotations

import datetime as dt
import functools
import hashlib
import io
import re
import zoneinfo
from collections.abc import Iterator, Mapping
from pathlib import Path

from ssi.common.errors import UsageError
from ssi.common.wire import Value
from ssi.node.services.units.syntax import parse_span
from ssi.node.services.units.unit import Unit

STAMPS = Path("/var/lib/systemd/timers")
"""As with systemd, a file's time says when its timer elapsed last."""

_SPANS = ("OnActiveSec", "OnBootSec", "OnStartupSec", "OnUnitActiveSec", "OnUnitInactiveSec")
HONOURED = {
    *_SPANS,
    "OnCalendar",
    "Persistent",
    "RandomizedDelaySec",
    "AccuracySec",
    "Unit",
    "FixedRandomDelay",
}

_WORDS = {
    "minutely": "*:*", "hourly": "*:0", "daily": "0:0", "weekly": "Mon", "monthly": "*-1",
    "yearly": "1-1", "annually": "1-1", "quarterly": "1,4,7,10-1", "semiannually": "1,7-1",
}  # fmt: skip
_DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_EVENT = re.compile(
    r"(?:((?:mon|tue|wed|thu|fri|sat|sun)[a-z.,-]*) )?"
    r"(?:(?:([\d*,./]+)-)?([\d*,./]+)([-~])([\d*,./]+) )?"
    r"(?:([\d*,./]+):([\d*,./]+)(?::([\d*,./]+))? )?(?:([a-z][\w/+-]*) )?",
    re.IGNORECASE,
)
_LAST_YEAR = 2199


class Event(Value):
    """A calendar event: the values that each part may have."""

    weekdays: tuple[int, ...]
    years: tuple[int, ...]
    months: tuple[int, ...]
    days: tuple[int, ...]
    """Negative from the month's end."""
    hours: tuple[int, ...]
    minutes: tuple[int, ...]
    seconds: tuple[int, ...]
    zone: str


def _parse_part(text: str, low: int, high: int, *, backwards: bool = False) -> tuple[int, ...]:
    values: set[int] = set()
    for item in text.split(","):
        found = re.fullmatch(r"(?:\*|(\d+)(?:\.\.(\d+))?)(?:/0*([1-9]\d*))?", item)
        if found is None:
            raise ValueError(item)
        first, step = int(found[1] or low), int(found[3] or 1)
        last = int(found[2] or (first if found[1] and not found[3] else high))
        if not low <= first <= last <= high:
            raise ValueError(item)
        is_repeated = backwards and found[3] and not found[2]
        values.update(range(first, 0, -step) if is_repeated else range(first, last + 1, step))
    return tuple(sorted(-value if backwards else value for value in values))


@functools.lru_cache(64)
def parse_event(text: str) -> Event:
    """Return the event of OnCalendar=; raises UsageError."""
    found = _EVENT.fullmatch("".join(_WORDS.get(word.lower(), word) + " " for word in text.split()))
    try:
        if found is None or not any(found.groups()[:-1]):
            raise ValueError(text)
        weekdays, year, month, how, day, hour, minute, second, zone = found.groups()
        names = (weekdays or "*").lower().rstrip(",").replace("-", "..")
        numbers = re.sub("[a-z]+", lambda name: str(_DAYS.index(name[0][:3])), names)
        return Event(
            _parse_part(numbers, 0, 6), _parse_part(year or "*", 1970, _LAST_YEAR),
            _parse_part(month or "*", 1, 12), _parse_part(day or "*", 1, 31, backwards=how == "~"),
            _parse_part(hour or "0", 0, 23), _parse_part(minute or "0", 0, 59),
            _parse_part(second or "0", 0, 59), zone or "",
        )  # fmt: skip
    except ValueError:
        raise UsageError(f"OnCalendar={text} is no calendar event") from None


def _list_days(event: Event, first: dt.date) -> Iterator[dt.date]:
    for year, month in ((y, m) for y in event.years for m in event.months):
        if (year, month) >= (first.year, first.month):
            length = (dt.date(year + month // 12, month % 12 + 1, 1) - dt.timedelta(1)).day
            numbers = (day % (length + 1) for day in event.days if abs(day) <= length)
            days = (dt.date(year, month, number) for number in numbers)
            yield from (day for day in days if day >= first and day.weekday() in event.weekdays)


def find_next(event: Event, after: float, zone: dt.tzinfo) -> float | None:
    """Return the event's first Unix time that is later than `after`."""
    now = dt.datetime.fromtimestamp(after, zone)
    for day in _list_days(event, now.date()):
        for hour, minute in ((h, m) for h in event.hours for m in event.minutes):
            if (day, hour, minute) >= (now.date(), now.hour, now.minute):
                begin = dt.datetime.combine(day, dt.time(hour, minute), zone).timestamp()
                if moment := next((begin + s for s in event.seconds if begin + s > after), None):
                    return moment
    return None


def read_zone(name: str = "") -> dt.tzinfo:
    """Return a time zone, or the cluster's own, in a thread of `in_userland`; raises OSError."""
    path = Path("/usr/share/zoneinfo", name) if name else Path("/etc/localtime")
    if name.upper() == "UTC" or not (name or path.exists()):
        return dt.UTC
    try:
        return zoneinfo.ZoneInfo.from_file(io.BytesIO(path.read_bytes()))
    except ValueError as error:
        raise OSError(f"{path}: {error}") from error


def check(unit: Unit) -> None:
    """Raise UsageError if a timer's settings are wrong."""
    spans = [parse_span(value) for key in _SPANS for value in unit.all(key)]
    if not [*spans, *map(parse_event, unit.all("OnCalendar"))]:
        raise UsageError("the timer has neither OnCalendar= nor another time")
    _ = parse_span(unit.one("RandomizedDelaySec", "0")), unit.flag("Persistent")


def find_elapse(
    unit: Unit, last: float, bases: Mapping[str, float], zones: Mapping[str, dt.tzinfo]
) -> float | None:
    """Return the Unix time at which a timer elapses after `last`, which is 0 at first.

    `bases` has the time from which each of OnActiveSec= and its kin counts, if there is one.
    """
    due = [bases[key] + parse_span(one) for key in _SPANS if key in bases for one in unit.all(key)]
    after = last or bases["OnActiveSec"]
    for event in map(parse_event, unit.all("OnCalendar")):
        due += filter(None, [find_next(event, after, zones[event.zone])])
    moment = min((one for one in due if last < one < 1e11), default=None)
    # Each ssid must find the same delay.
    share = hashlib.sha256(f"{unit.name} {moment}".encode()).digest()[0] / 256
    return moment and moment + share * parse_span(unit.one("RandomizedDelaySec", "0"))
