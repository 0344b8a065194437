"""Interprets the cells of an address list, whichever file format they come from."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

from ring.address import Family, format_address, parse_address
from weaveipam.core.protocol.values import ADDRESSES_MAX
from weaveipam.integrations.migration.entries import Address, FreeRow, SourceEntry, quote_short
from weaveipam.integrations.migration.headings import Columns, is_free_word, name_in

PREFIX = "imported/"
"""The prefix of the keys that are generated for addresses without a key."""
FIELDS_MAX = 2
"""The most cells in a row without a header."""

_LENGTHS = tuple(map(str, range(Family.V6.bits + 1)))
_DOTTED = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}(?:/[0-9]+)?")
_TOKENS = re.compile(r"(?<![\w.:])[0-9a-f]*[.:][0-9a-f.:]+(?:/[0-9]+)?", re.IGNORECASE)
"""Matches the parts of a text that may be addresses."""
_PLACEHOLDER = re.compile(r"(?:[vV][46]|[^\d:])*")
"""Matches a cell such as `N/A`, `-` or `DHCPv6`, which cannot be a mistyped address."""
_NAME_COLUMNS = "name the columns in the first line, such as ipv4,ipv6,name"


def addresses_in(text: str) -> Iterator[tuple[Address, int]]:
    """Yields each address in a text, with the size of its subnet, or with 1 if it is a host."""
    for token in _TOKENS.finditer(text):
        with suppress(ValueError):
            yield _read_block(token[0].rstrip("."))


def hosts_in(text: str) -> list[Address]:
    """Returns the host addresses in a text, as opposed to subnets."""
    return [address for address, size in addresses_in(text) if size == 1]


def parse_row(where: str, columns: Columns, cells: Sequence[str]) -> Sequence[SourceEntry | FreeRow]:
    """Returns the entries for one row of a table that has a header. Raises ValueError if it is invalid."""
    values = dict(enumerate(cells))
    texts = [values[index] for index in columns.addresses if values.get(index)]
    if not texts:
        raise ValueError(
            f"the line has no address in the column {quote_short(columns.names[columns.addresses[0]])}"
        )
    texts = [text for text in texts if not _PLACEHOLDER.fullmatch(text)] or texts
    key = "" if columns.key is None else values.get(columns.key, "")
    if columns.says_free(cells, key):
        return [FreeRow(where, " ".join(texts), columns.name_of(key))]
    return _entries(where, texts, columns.name_of(key))


def is_address(text: str) -> bool:
    """Returns whether `read_address` accepts a text."""
    try:
        read_address(text)
    except ValueError:
        return False
    return True


def parse_pair(
    where: str, fields: list[str], *, is_key_first: bool = False
) -> Sequence[SourceEntry | FreeRow]:
    """
    Returns the entries for a line that has an address and an optional key, in either order.

    If both fields look like an address, or neither does, `is_key_first` decides which one is the key.
    """
    if len(fields) > FIELDS_MAX:
        raise ValueError(
            f"expected an address and maybe a key, found {len(fields)} words; remove the others, "
            f"or {_NAME_COLUMNS}"
        )
    if fields[1:] and is_address(fields[0]) != is_address(fields[1]):
        is_key_first = is_address(fields[1])
    if is_key_first:
        fields.reverse()
    key = fields[1] if fields[1:] else ""
    if is_free_word(key):
        return [FreeRow(where, fields[0])]
    return _entries(where, fields[:1], name_in(key))


def _entries(where: str, texts: list[str], key: str) -> list[SourceEntry]:
    """Returns an entry for each address in `texts`. If `key` is empty, each gets `imported/ADDRESS`."""
    # Lenient decoding has turned invalid bytes into these surrogates.
    if any("\udc80" <= character <= "\udcff" for character in "".join([*texts, key])):
        raise ValueError("the line is not UTF-8; save the file as UTF-8")
    addresses = [address for text in texts for address in _expand_block(text)]
    is_same_address = key in {text.partition("/")[0] for text in texts} or key in texts
    if not is_same_address and (is_address(key) or _DOTTED.fullmatch(key)):
        raise ValueError(
            f"{quote_short(key)} is a second address, not a key; give each address a line, or {_NAME_COLUMNS}"
        )
    return [SourceEntry(where, address, key or PREFIX + format_address(*address)) for address in addresses]


def _expand_block(text: str) -> list[Address]:
    """
    Expands a CIDR without host bits to all of its addresses. Any other input yields a single address.

    Raises:
        ValueError: the text is not an address, is ambiguous, or covers too many addresses.
    """
    (family, address), size = _read_block(text)
    if size == 2:  # noqa: PLR2004 - on a point-to-point link, both addresses are usable
        raise ValueError(
            f"{text} may be one address or two; write those in use, without the /{family.bits - 1}"
        )
    if size > ADDRESSES_MAX:
        raise ValueError(
            f"{text} is a block of {size} addresses, and a key can have {ADDRESSES_MAX}; "
            f"list those in use, or exclude it: weaveipam pool change POOL --add-exclude {text}"
        )
    return [(family, address + offset) for offset in range(size)]


def _read_block(text: str) -> tuple[Address, int]:
    """Returns an address, with the size of its block if it has no host bits, and otherwise with 1."""
    family, address = read_address(text)
    size = 1 << (family.bits - int(text.partition("/")[2] or family.bits))
    return (family, address), 1 if address % size else size


def read_address(text: str) -> Address:
    """
    Parses an address, and validates but ignores an optional prefix length.

    Raises:
        ValueError: the text is not an address. The message quotes only the start of a long text.
    """
    head, slash, length = text.partition("/")
    try:
        family, address = parse_address(head)
    except ValueError:
        raise ValueError(f"{quote_short(text)} is not an address") from None
    if slash and length not in _LENGTHS[: family.bits + 1]:
        raise ValueError(f"{quote_short(text)} has no prefix length after the slash")
    return family, address
