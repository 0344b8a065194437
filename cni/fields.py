"""
Reads typed values from a network configuration, with errors that give the path of the invalid value.

Keys are case-insensitive, because the configurations of other plugins are written for Go's JSON decoder. A
key counts as absent if its value is null, an empty string or an empty list.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NoReturn, Self

from cni.codes import CniError, Code
from ring.address import Family, Range, parse_address
from weaveipam.config.range_drafts import link_of
from weaveipam.config.tables import Table

_LENGTHS = tuple(map(str, range(Family.V6.bits + 1)))
"""All valid prefix lengths, as text."""

Document = Mapping[str, Any]
"""A JSON object with any content."""


def reject_config(where: str, expected: str) -> NoReturn:
    """
    Rejects an invalid value in the network configuration.

    Raises:
        CniError: always, with code 7. The message gives the value's path and what was expected.
    """
    raise CniError(Code.BAD_CONFIG, f"{where}: {expected}", "correct the network configuration")


class Block(Table):
    """A JSON object in a network configuration. Its methods raise CniError (code 7) for an invalid value."""

    noun = "object"
    takes_single = False

    def __init__(self, values: Document, place: str = "") -> None:
        super().__init__(values, values, [], place)

    def get(self, key: str) -> Any:
        """
        Returns the value of a key, ignoring case, or None if the key is absent.

        If several keys match, the last one wins.
        """
        folded = key.lower()
        result = None
        for name, value in self.values.items():
            if value is not None and (name == key or name.lower() == folded):
                result = value
        return result

    def reject(self, key: str, sentence: str) -> NoReturn:
        """Rejects the value of a key, with `sentence` as the explanation."""
        reject_config(f"{self.place}{key}", sentence)

    def texts(self, key: str) -> list[str]:
        """Returns the value of a key as a list of non-empty strings."""
        texts = super().texts(key)
        if "" in texts:
            self.reject(key, "expected a list of strings, none of them empty")
        return texts

    def inner(self, values: Document, _keys: object, place: str) -> Self:
        """Wraps an object that is nested in this one."""
        return type(self)(values, place)

    def address(self, key: str) -> tuple[Family, int] | None:
        """Parses the value of a key as an IP address. Returns None if the key is absent."""
        text = self.text(key)
        return address_of(text, f"{self.place}{key}") if text else None

    def interface(self, key: str) -> tuple[Family, int, int]:
        """Parses the value of a key as `ADDRESS/LENGTH` (see `interface_of`)."""
        return interface_of(self.text(key), f"{self.place}{key}")


def address_of(text: str, where: str) -> tuple[Family, int]:
    """Parses an IP address. `where` is the value's path, for the error message."""
    try:
        return parse_address(text)
    except ValueError as error:
        reject_config(where, str(error))


def interface_of(text: str, where: str, *, needs_length: bool = True) -> tuple[Family, int, int]:
    """
    Parses `ADDRESS/LENGTH` into the family, the address and the prefix length. Host bits may be set.

    If `needs_length` is false, a missing length defaults to that of a single address.
    """
    head, slash, length = text.partition("/")
    family, address = address_of(head, where)
    if not slash and not needs_length:
        return family, address, family.bits
    if length not in _LENGTHS[: family.bits + 1]:
        reject_config(where, f"{text!r} is not ADDRESS/LENGTH, length 0 to {family.bits}")
    return family, address, int(length)


def subnet_of(text: str, where: str) -> tuple[Family, Range, int]:
    """Parses a CIDR, which must have no host bits set, into its family, its range and its prefix length."""
    family, address, length = interface_of(text, where)
    subnet = link_of(family, address, length)
    if address != subnet.start:
        reject_config(where, f"{text!r} has host bits set")
    return family, subnet, length
