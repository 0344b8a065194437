"""Finds misspelt keys in the files of other programs, which would change a result unnoticed."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches

from weaveipam.migration.entries import FormatError, short

ALIKE = 0.8
"""Similarity, from 0 to 1, from which on a name counts as a misspelling of another."""


def nearest(name: str, known: Collection[str]) -> str | None:
    """The known name that is almost this one, in any letter case."""
    by_lower = {other.lower(): other for other in known}
    found = get_close_matches(name.lower(), by_lower, n=1, cutoff=ALIKE)
    return by_lower[found[0]] if found else None


def unknown_keys(keys: Iterable[str], read: Collection[str], harmless: Collection[str] = ()) -> list[str]:
    """
    The keys that are like no known one. A later release of the other program may have added them.

    Args:
        keys: Of a table.
        read: Keys that the caller reads.
        harmless: Other keys that the table may have.

    Raises:
        FormatError: a key is almost one that the caller reads.
    """
    unknown = [key for key in keys if key not in read and key not in harmless]
    for key in unknown:
        if (meant := nearest(key, [*read, *harmless])) in read:
            raise FormatError(f"there is no key {short(key)}. Did you mean {meant}?")
    return unknown
