"""Formats counts, durations and sizes as human-readable text."""

from __future__ import annotations

import re
from collections.abc import Sequence
from math import inf

_MINUTE_S, _HOUR_S, _DAY_S = 60, 3600, 86400
_NAMES_MAX = 3


def count(value: float) -> str:
    """Formats a value as an integer with thousands separators."""
    return f"{value:,.0f}"


def times(value: int) -> str:
    """Formats a number of occurrences, as in "never", "once" or "3 times"."""
    return {0: "never", 1: "once"}.get(value, f"{count(value)} times")


def noun(value: int, singular: str, plural: str = "") -> str:
    """Formats a count with its noun, as in "2 runs". The default plural is `singular` with an "s"."""
    return f"{count(value)} {singular if value == 1 else plural or singular + 's'}"


def node_names(names: Sequence[str]) -> str:
    """Lists machines briefly, as in "n1-n8" for consecutive ones, or "n1, n4, n7 and 9 more"."""
    first = re.fullmatch(r"n(\d+)", names[0]) if names[1:] else None
    if first and all(name == f"n{number}" for number, name in enumerate(names, int(first[1]))):
        return f"{names[0]}-{names[-1]}"
    if len(names) <= _NAMES_MAX + 1:
        return ", ".join(names)
    return f"{', '.join(names[:_NAMES_MAX])} and {len(names) - _NAMES_MAX} more"


def number(value: float) -> str:
    """Formats a number with up to two decimals below 10, up to one below 100, and otherwise none."""
    if value == 0 or not abs(value) < float("inf"):
        return "0" if value == 0 else str(value)
    if abs(value) >= 100:  # noqa: PLR2004 - three digits before the point
        places = 0
    elif abs(value) >= 10:  # noqa: PLR2004 - two digits before the point
        places = 1
    else:
        places = 2
    shown = f"{value:,.{places}f}"
    return shown.rstrip("0").rstrip(".") if "." in shown else shown


def duration(seconds: float) -> str:
    """Formats a duration in a suitable unit, from milliseconds to days."""
    if seconds < 0.0995:  # noqa: PLR2004 - rounds to less than 100 ms
        return f"{number(seconds * 1000)} ms"
    if seconds < 2 * _MINUTE_S:
        return f"{number(seconds)} s"
    if seconds < 2 * _HOUR_S:
        return f"{number(seconds / _MINUTE_S)} min"
    if seconds < 2 * _DAY_S:
        return f"{number(seconds / _HOUR_S)} h"
    return f"{number(seconds / _DAY_S)} d"


def moment(seconds: float) -> str:
    """Formats a time since the start of a run: in seconds below two minutes, and otherwise like a clock."""
    if seconds < 2 * _MINUTE_S:
        return f"{seconds:.2f} s"
    days, rest = divmod(round(seconds, 1), _DAY_S)
    hours, rest = divmod(rest, _HOUR_S)
    minutes, rest = divmod(rest, _MINUTE_S)
    clock = (
        f"{int(hours)}:{int(minutes):02}:{rest:04.1f}" if days or hours else f"{int(minutes)}:{rest:04.1f}"
    )
    return f"{int(days)} d {clock}" if days else clock


def size(size_bytes: float) -> str:
    """Formats a size in bytes with a decimal prefix, as in "1.5 kB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if round(size_bytes) < 1000:  # noqa: PLR2004 - decimal prefixes
            return f"{number(size_bytes)} {unit}"
        size_bytes /= 1000
    return f"{number(size_bytes)} TB"


def reading(value: float | None, unit: str) -> str:
    """
    Formats a measured value for a table, with three significant digits and its unit.

    Args:
        value: The value. None gives an empty string, and infinity means that the event never happened.
        unit: `s` and `B` are scaled with a metric prefix, and `%` expects a fraction. Other units, such as
            `x` or `/s`, are appended unchanged.
    """
    if value is None:
        return ""
    if value == inf:
        return "never"
    if unit == "B" and value >= 1e3:  # noqa: PLR2004 - one kilobyte
        power, letter = next(unit for unit in ((1e9, "GB"), (1e6, "MB"), (1e3, "KB")) if value >= unit[0])
        return f"{value / power:.3g} {letter}"
    if unit == "s" and 0 < value < 1:
        power, letter = (1e3, "ms") if value >= 1e-4 else (1e6, "µs")  # noqa: PLR2004 - a tenth of a millisecond
        return f"{value * power:.3g} {letter}"
    if unit == "%":
        return f"{100 * value:.3g} %"
    shown = f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.3g}"  # noqa: PLR2004 - three digits
    return shown + unit if unit == "x" or unit.startswith("/") else f"{shown} {unit}".rstrip()
