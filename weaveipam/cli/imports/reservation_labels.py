"""
The pool labels that tell the reservations of a whereabouts import from the operator's.

A pool has only one list of reservations. Normally, a reserved address belongs to the import exactly if
whereabouts has an entry for it, so the labels record just the exceptions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ring.address import Family, Range, format_range, parse_range
from weaveipam.cli.common import Failure
from weaveipam.core.protocol.pool_labels import labelled_text, text_labels
from weaveipam.core.protocol.values import DIGEST_LABEL

KEPT = f"{DIGEST_LABEL}-kept"
"""The ranges with entries that the operator had reserved before the import."""
UNRECORDED = f"{DIGEST_LABEL}-unrecorded"
"""The addresses without entries that the import has reserved, because pods use them."""
FINISHED = f"{DIGEST_LABEL}-finished"
"""Marks a pool in which the import has lifted its reservations, so any reserved entry is the operator's."""


def read_ranges(labels: Mapping[str, str], key: str) -> list[tuple[Family, Range]]:
    """Returns the ranges that the labels store under a key. Raises `Failure` if they are malformed."""
    try:
        return [parse_range(text) for text in labelled_text(key, labels).split()]
    except ValueError:
        raise Failure(f"the pool labels {key}.* were edited. Restore or remove them") from None


def ranges_patch(
    labels: Mapping[str, str], key: str, ranges: Iterable[tuple[Family, Range]]
) -> dict[str, str | None]:
    """Returns the changes to the labels that store exactly these ranges under a key."""
    wanted = text_labels(key, " ".join(sorted({format_range(*part) for part in ranges})))
    names = [*wanted, *(name for name in labels if name.startswith(f"{key}."))]
    return {name: wanted.get(name) for name in names if wanted.get(name) != labels.get(name)}
