"""Recognizes the header row of an address list, and determines which columns hold addresses and keys."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

_IP = r"ip(?:v?[46])?"
_ADDRESS = r"ad?dres\w*|addrs?"
_PLAIN_ADDRESS_HEADING = re.compile(
    rf"(?:primary )?(?:{_IP}s?|(?:{_IP} ?)?(?:{_ADDRESS})|(?:{_ADDRESS}) {_IP})(?: ?[0-9])?"
)
"""Matches a heading that simply means "address", such as `IP` or `IPv4 address`."""
_MENTIONS_ADDRESS = re.compile(rf"(?!.*\b(?:mac|hw|e?mail)\b).*\b(?:{_IP}s?|\w*?(?:{_ADDRESS}))\b.*")
"""
Matches a heading that mentions an address, such as `Management IP`.

Such a column could also hold another machine's address, as `Gateway IP` does.
"""
_LOOKS_LIKE_DATA = re.compile(r"[0-9][.:,-]+[0-9]+[.:,-]|::|[a-z]-[0-9]", re.IGNORECASE)
"""Matches part of an address (even a malformed one) or of a host name, which marks a row as data."""
_KEY_HEADINGS = ("key", "name", "hostname", "host name", "host", "dns name", "fqdn")
"""The headings that identify the key column, in order of preference."""


class Columns(NamedTuple):
    """A table's headings, and the zero-based indexes of its address columns and its key column."""

    names: tuple[str, ...]
    addresses: tuple[int, ...]
    key: int | None

    @property
    def used(self) -> tuple[int, ...]:
        """The indexes of the address and key columns."""
        return self.addresses if self.key is None else (*self.addresses, self.key)

    @property
    def ignored(self) -> list[str]:
        """The headings of the columns that hold neither addresses nor keys."""
        return [name for index, name in enumerate(self.names) if name and index not in self.used]


def columns_of(cells: Sequence[str]) -> Columns | None:
    """
    Interprets the cells of a line as a header. Returns None if the line is not a header.

    `addresses` is empty in the result if several columns might hold the addresses, and none clearly does.
    """
    if any(map(_LOOKS_LIKE_DATA.search, cells)):
        return None
    # Normalize the headings to lower-case words, splitting them at punctuation and in camelCase.
    names = [" ".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", c))).lower() for c in cells]
    certain = [index for index, name in enumerate(names) if _PLAIN_ADDRESS_HEADING.fullmatch(name)]
    possible = [index for index, name in enumerate(names) if _MENTIONS_ADDRESS.fullmatch(name)]
    if not certain and not possible:
        return None
    addresses = certain or ([] if possible[1:] else possible)
    others = [index for index, name in enumerate(names) if name and index not in addresses]
    key_columns = [names.index(name) for name in _KEY_HEADINGS if name in names]
    key: int | None = None
    if key_columns:
        key = key_columns[0]
    elif len(others) == len(addresses) == 1:  # the only other column must be the key, whatever its heading
        key = others[0]
    return Columns(tuple(cells), tuple(addresses), key)
