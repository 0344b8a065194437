"""Finds misspelt keys in the files of other programs, which would change a result unnoticed."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaveipam.core.protocol.wording import misspelling
from weaveipam.integrations.migration.entries import FormatError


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
    if problem := misspelling(unknown, read, harmless):
        raise FormatError(problem)
    return unknown
