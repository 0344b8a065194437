"""Parses timestamps in common log formats for `weaveipam history`, and rejects ambiguous ones."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo

_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_PARTS = {
    "weekday": r"(?:(?:MON|TUE|WED|THU|FRI|SAT|SUN),? )?",
    "year": r"(?P<year>\d{4})",
    "month": f"(?P<month>{'|'.join(_MONTHS)})",
    "day": r"(?P<day>\d\d?)",
    "clock": r"(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,]\d+)?)?",
    "zone": r"(?: ?(?P<zone>[A-Z]{1,5}|[+-]\d\d(?::?\d\d)?))?",
}
_FORMATS = tuple(
    re.compile(pattern.format(**_PARTS), re.ASCII)
    for pattern in (
        r"{year}[-/](?P<month>\d\d)[-/]{day}(?:[ T]{clock})?{zone}",  # ISO 8601, nginx
        r"{day}/{month}/{year}[: ]{clock}{zone}",  # Apache access log
        r"(?:DATE: )?{weekday}{day} {month} {year} {clock}{zone}(?: \(.*\))?",  # mail, HTTP
        r"{weekday}{month} {day} {clock}{zone}(?: {year})?",  # syslog, Apache error log, date(1)
    )
)
_EPOCH = re.compile(r"@?(\d{10})(?:\.\d+|(?:\d{3}){1,3})?", re.ASCII)
"""Matches a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds. Group 1 is the seconds."""
_RANGE = re.compile(r" \d\d?:\d\d-\d\d(?!\d)")
"""
Matches a suffix that could be either a UTC offset or the end of a time range.

`09:00-10:00` and `09:00-10` are ambiguous. `09:00-1000` is not, because a range would have the same notation
at both ends.
"""
_OFFSETS_H = (-12, 14)
"""The lowest and the highest UTC offset in use."""
_USE_RANGE = "For a range of times, use --since and --until"


def parse_period(text: str, now: datetime | None = None) -> tuple[str, str]:
    """
    Returns the first and the last second of the day, minute or second that `text` specifies, in UTC.

    A timestamp without a year means its latest occurrence before `now`. Raises ValueError if the text is
    invalid or ambiguous.

    >>> parse_period("2026-12-22 14:03 +01:00")
    ('2026-12-22T13:03:00Z', '2026-12-22T13:03:59Z')
    """
    try:
        first, length_s = _parse(" ".join(text.upper().split()).strip("[]"), now or datetime.now(UTC))
        last = first + timedelta(seconds=length_s - 1)
        # When daylight saving time ends, a local time can occur twice. The period covers both occurrences.
        moments = [moment.replace(fold=fold).astimezone(UTC) for moment in (first, last) for fold in (0, 1)]
    except (ValueError, OverflowError) as error:
        raise ValueError(f"cannot use the time {text!r}: {error}") from None
    return f"{min(moments):%Y-%m-%dT%H:%M:%SZ}", f"{max(moments):%Y-%m-%dT%H:%M:%SZ}"


def _parse(text: str, now: datetime) -> tuple[datetime, int]:
    """Returns the start of the period, as a naive datetime for local time, and its length in seconds."""
    if epoch := _EPOCH.fullmatch(text):
        return datetime.fromtimestamp(int(epoch[1]), UTC), 1
    match = next(filter(None, (pattern.fullmatch(text) for pattern in _FORMATS)), None)
    if match is None:
        raise ValueError(
            "expected a time such as '2026-12-22 14:03 UTC', or a syslog, Apache, mail or epoch timestamp. "
            + _USE_RANGE
        )
    if _RANGE.search(text):
        raise ValueError(f"it can be a range or a UTC offset. {_USE_RANGE}. Put a space before an offset")
    month = int(match["month"]) if match["month"].isdigit() else _MONTHS.index(match["month"]) + 1
    day, hour, minute, second = (int(match[name] or 0) for name in ("day", "hour", "minute", "second"))
    # When inferring the year, allow one day of tolerance, because the log may be from another time zone.
    tomorrow = now + timedelta(days=1)
    if match["year"]:
        year = int(match["year"])
    elif (month, day) > (tomorrow.month, tomorrow.day):
        year = tomorrow.year - 1
    else:
        year = tomorrow.year
    first = datetime(year, month, day, hour, minute, second, tzinfo=_zone(match["zone"]))
    if match["second"]:
        return first, 1
    return first, 60 if match["minute"] else 86_400


def _zone(text: str | None) -> tzinfo | None:
    """Parses a time zone. Returns None, which means local time, if no zone was specified."""
    if text is None:
        return None
    if text in {"Z", "UT", "UTC", "GMT"}:
        return UTC
    if text.isalpha():
        raise ValueError(f"{text} is ambiguous. Use the 24-hour clock, and UTC or an offset such as +01:00")
    hours, minutes = int(text[:3]), int(text[3:].lstrip(":") or 0)
    if not _OFFSETS_H[0] <= hours <= _OFFSETS_H[1] or minutes not in {0, 30, 45}:
        raise ValueError(f"{text} is not the UTC offset of any time zone. {_USE_RANGE}")
    offset = timedelta(hours=abs(hours), minutes=minutes)
    return timezone(-offset if text.startswith("-") else offset)
