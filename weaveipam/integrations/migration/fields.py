"""Detects misspelt keys in imported files, which would otherwise silently change the result."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaveipam.core.protocol.wording import misspelling
from weaveipam.integrations.migration.entries import FormatError


def unknown_keys(keys: Iterable[str], read: Collection[str], harmless: Collection[str] = ()) -> list[str]:
    """
    Returns the keys that resemble no known key. A later release of the source IPAM may have added them.

    Args:
        keys: The keys of a mapping.
        read: The keys that the caller reads.
        harmless: Other keys that the mapping may have.

    Raises:
        FormatError: a key looks like a misspelling of one that the caller reads.
    """
    unknown = [key for key in keys if key not in read and key not in harmless]
    if problem := misspelling(unknown, read, harmless):
        raise FormatError(problem)
    return unknown
