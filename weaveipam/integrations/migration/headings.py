"""Recognises the line of headings in a list of addresses, and which columns have addresses and keys."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

_IP = r"ip(?:v?[46])?"
_ADDRESS = r"ad?dres\w*|addrs?"
_OWN = re.compile(rf"(?:primary )?(?:{_IP}s?|(?:{_IP} ?)?(?:{_ADDRESS})|(?:{_ADDRESS}) {_IP})(?: ?[0-9])?")
"""A heading that says nothing but `address`."""
_SOME = re.compile(rf"(?!.*\b(?:mac|hw|e?mail)\b).*\b(?:{_IP}s?|\w*?(?:{_ADDRESS}))\b.*")
"""A heading such as `Management IP`. It may also be that of another machine, such as `Gateway IP`."""
_DATA = re.compile(r"[0-9][.:,-]+[0-9]+[.:,-]|::|[a-z]-[0-9]", re.IGNORECASE)
"""Part of an address, also of a misspelt one, or of the name of a machine."""
_KEYS = ("key", "name", "hostname", "host name", "host", "dns name", "fqdn")
"""Headings of the column with the keys, the best first."""


class Columns(NamedTuple):
    """The meaning of the columns of a table. Positions count from 0."""

    names: tuple[str, ...]
    addresses: tuple[int, ...]
    key: int | None

    @property
    def used(self) -> tuple[int, ...]:
        """The columns that are read."""
        return self.addresses if self.key is None else (*self.addresses, self.key)

    @property
    def ignored(self) -> list[str]:
        """The headings of all other columns."""
        return [name for index, name in enumerate(self.names) if name and index not in self.used]


def columns_of(cells: Sequence[str]) -> Columns | None:
    """
    The columns that a line names. None: it is no line of headings.

    If several columns could have the addresses, and none is clearly named so, `addresses` is empty.
    """
    if any(map(_DATA.search, cells)):
        return None
    names = [" ".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", c))).lower() for c in cells]
    own = [index for index, name in enumerate(names) if _OWN.fullmatch(name)]
    some = [index for index, name in enumerate(names) if _SOME.fullmatch(name)]
    if not own and not some:
        return None
    addresses = own or ([] if some[1:] else some)
    others = [index for index, name in enumerate(names) if name and index not in addresses]
    named = [names.index(name) for name in _KEYS if name in names]
    key = named[0] if named else others[0] if len(others) == len(addresses) == 1 else None
    return Columns(tuple(cells), tuple(addresses), key)
