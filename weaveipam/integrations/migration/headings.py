"""Recognizes the header row of an address list, and interprets its address, key and state columns."""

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
_STATE_HEADING = re.compile(rf"(?:(?:{_IP}|{_ADDRESS}|allocation) )?(?:status|state|availability)")
_FREE_WORDS = (
    *("free", "available", "unused", "unassigned", "unallocated", "vacant"),
    *("not used", "not in use", "not assigned", "not allocated"),
)
"""The cells that mark an address as free."""
_YES, _NO = ("yes", "y", "true", "x", "1"), ("no", "n", "false", "0")
_FREE_ANSWERS = {
    **dict.fromkeys(("used", "in use", "assigned", "allocated"), _NO),
    **dict.fromkeys(_FREE_WORDS, _YES),
}
"""The headings that ask a question, with the answers that mark an address as free."""
_NO_NAME = re.compile(r"[\s?._\u2013\u2014-]*|#?n/a|none|null|unknown", re.IGNORECASE)
"""Matches a cell that is empty, or has a placeholder such as `-`."""
_SETTING = re.compile(
    r"[\W_]*(?:[a-z]+[ -]){0,2}?[a-z]*?"
    r"(?:gateway|gw|router|dns|name ?server|ntp|dhcp|wins|mask|broadcast|network|subnet|vlan|range)",
    re.IGNORECASE,
)
"""Matches the start of a label that describes a network, such as `Default gateway`."""


class Columns(NamedTuple):
    """A table's headings, and the zero-based indexes of its address, key and state columns."""

    names: tuple[str, ...]
    addresses: tuple[int, ...]
    key: int | None
    state: int | None = None
    """The column that says whether an address is in use."""

    @property
    def used(self) -> tuple[int, ...]:
        """The indexes of the address and key columns."""
        return self.addresses if self.key is None else (*self.addresses, self.key)

    @property
    def ignored(self) -> list[str]:
        """The headings of the columns that hold no addresses, keys or states."""
        read = (*self.used, self.state)
        return [name for index, name in enumerate(self.names) if name and index not in read]

    @property
    def is_key_first(self) -> bool:
        """Whether the key's column comes before all address columns."""
        key = self.key
        return key is not None and all(key < index for index in self.addresses)

    def says_free(self, cells: Sequence[str], key: str) -> bool:
        """Returns whether a row marks its address as free. Its state outranks its name and other cells."""
        state = "" if self.state is None else "".join(cells[self.state : self.state + 1])
        if self.state is None or _NO_NAME.fullmatch(state):
            return not name_in(key) and any(map(is_free_word, cells))
        answers = _FREE_ANSWERS.get(_words_of(self.names[self.state]), ())
        return is_free_word(state) or state.lower() in answers

    def name_of(self, key: str) -> str:
        """Returns the name in a key cell. In a two-column table, that cell can hold a state instead."""
        is_answer = self.key == self.state and key.lower() in (*_YES, *_NO)
        return "" if is_answer else name_in(key)


def is_network_setting(text: str) -> bool:
    """Returns whether a row or heading is about the network, such as its gateway, and not about a host."""
    return _SETTING.match(text[:80]) is not None


def is_free_word(cell: str) -> bool:
    """Returns whether a whole cell says that an address is free, ignoring case and punctuation."""
    return _words_of(cell.lower()) in _FREE_WORDS


def name_in(cell: str) -> str:
    """Returns a key cell, or "" if it has a placeholder such as `-` or `free` instead of a name."""
    return "" if _NO_NAME.fullmatch(cell) or is_free_word(cell) else cell


def _words_of(cell: str) -> str:
    """Normalizes a cell to lower-case words, splitting it at punctuation and in camelCase."""
    return " ".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", cell))).lower()


def columns_of(cells: Sequence[str]) -> Columns | None:
    """
    Interprets the cells of a line as a header. Returns None if the line is not a header.

    `addresses` is empty in the result if several columns might hold the addresses, and none clearly does.
    """
    if any(map(_LOOKS_LIKE_DATA.search, cells)):
        return None
    names = [*map(_words_of, cells)]
    states = [index for index, name in enumerate(names) if _STATE_HEADING.fullmatch(name)]
    certain = [index for index, name in enumerate(names) if _PLAIN_ADDRESS_HEADING.fullmatch(name)]
    possible = [index for index, name in enumerate(names) if _MENTIONS_ADDRESS.fullmatch(name)]
    possible = [index for index in possible if index not in states]
    if not certain and not possible:
        return None
    addresses = certain or ([] if possible[1:] else possible)
    others = [index for index, name in enumerate(names) if name and index not in addresses]
    key_columns = [names.index(name) for name in _KEY_HEADINGS if name in names]
    key: int | None = None
    if key_columns:
        key = key_columns[0]
    elif len(others) == len(addresses) == 1 and not states:  # the only other column must be the key
        key = others[0]
    states += (index for index, name in enumerate(names) if name in _FREE_ANSWERS)
    return Columns(tuple(cells), tuple(addresses), key, next(iter(states), None))
