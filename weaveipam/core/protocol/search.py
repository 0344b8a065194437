"""Defines which allocations a search for text finds. Both the asking daemon and the members apply it."""

from __future__ import annotations

import re
from collections.abc import Callable

from ring.address import Family, format_range
from weaveipam.core.protocol.keys import user_of
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL
from weaveipam.core.protocol.values import Allocation

_RANGE_TEXTS = {Family.V4: re.compile(r"[0-9./-]*"), Family.V6: re.compile(r"[0-9a-f:./-]*")}
"""Matches the texts that can occur in a range of each family."""


def text_filter(text: str) -> Callable[[Allocation], bool]:
    """Returns a test for whether a text occurs in an allocation's key, user, sticky name or addresses."""
    text = text.casefold()
    families = {family for family, pattern in _RANGE_TEXTS.items() if pattern.fullmatch(text)}
    # A user's name joins two labels with a slash, so one of the labels contains this part of the text.
    part = max(text.split("/"), key=len)

    def contains_text(allocation: Allocation) -> bool:
        if text in allocation.key.casefold():
            return True
        if allocation.name and not allocation.cluster_wide and text in allocation.name.casefold():
            return True
        for address in allocation.client_addresses if families else ():
            if address.family in families and text in format_range(address.family, address.range):
                return True
        for _, value in allocation.labels:
            if part in value.casefold():
                return _is_in_user_name(text, allocation)
        return False

    return contains_text


def _is_in_user_name(text: str, allocation: Allocation) -> bool:
    labels = dict(allocation.labels)
    names = user_of(allocation.key, labels).name, labels.get(CONTAINER_LABEL, "")
    return any(text in name.casefold() for name in names)
