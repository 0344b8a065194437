"""
Reads values from a network configuration. Errors have the place in the document.

As in Go's decoder, for which the configurations of other plugins are written, letter case in keys does not
matter. A key counts as absent if its value is null, or an empty string or list.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NoReturn, Self

from cni.codes import CniError, Code
from ring.address import Family, Range, parse_address
from weaveipam.config.range_drafts import link_of
from weaveipam.config.tables import Table

_LENGTHS = tuple(map(str, range(Family.V6.bits + 1)))
"""All prefix lengths as text."""

Document = Mapping[str, Any]
"""A JSON object with any content."""


def wrong(where: str, expected: str) -> NoReturn:
    """
    Always raises.

    Raises:
        CniError: code 7, with the place in the configuration, and what was expected.
    """
    raise CniError(Code.BAD_CONFIG, f"{where}: {expected}", "correct the network configuration")


class Block(Table):
    """An object in a network configuration. Its methods raise a CniError with code 7 for a wrong value."""

    noun = "object"
    takes_single = False

    def __init__(self, values: Document, place: str = "") -> None:
        super().__init__(values, values, [], place)

    def get(self, key: str) -> Any:
        """
        The value of a key in any letter case; None if it is absent.

        If there are several, the last one counts.
        """
        folded = key.lower()
        found = None
        for name, value in self.values.items():
            if value is not None and (name == key or name.lower() == folded):
                found = value
        return found

    def wrong(self, key: str, sentence: str) -> NoReturn:
        """Refuses the value of a key."""
        wrong(f"{self.place}{key}", sentence)

    def texts(self, key: str) -> list[str]:
        """A list of strings, none of them empty."""
        texts = super().texts(key)
        if "" in texts:
            self.wrong(key, "expected a list of strings, none of them empty")
        return texts

    def inner(self, values: Document, _keys: object, place: str) -> Self:
        """An object in this one."""
        return type(self)(values, place)

    def address(self, key: str) -> tuple[Family, int] | None:
        """The address of a key; None if it is absent."""
        text = self.text(key)
        return address_of(text, f"{self.place}{key}") if text else None

    def interface(self, key: str) -> tuple[Family, int, int]:
        """As `interface_of`, for the text of a key."""
        return interface_of(self.text(key), f"{self.place}{key}")


def address_of(text: str, where: str) -> tuple[Family, int]:
    """Parses an address."""
    try:
        return parse_address(text)
    except ValueError as error:
        wrong(where, str(error))


def interface_of(text: str, where: str, *, needs_length: bool = True) -> tuple[Family, int, int]:
    """Parses `ADDRESS/LENGTH`. Host bits may be set. An optional length is that of a single address."""
    head, slash, length = text.partition("/")
    family, address = address_of(head, where)
    if not slash and not needs_length:
        return family, address, family.bits
    if length not in _LENGTHS[: family.bits + 1]:
        wrong(where, f"{text!r} is not ADDRESS/LENGTH, length 0 to {family.bits}")
    return family, address, int(length)


def subnet_of(text: str, where: str) -> tuple[Family, Range, int]:
    """Parses a CIDR without host bits: its family, addresses and prefix length."""
    family, address, length = interface_of(text, where)
    subnet = link_of(family, address, length)
    if address != subnet.start:
        wrong(where, f"{text!r} has host bits set")
    return family, subnet, length
