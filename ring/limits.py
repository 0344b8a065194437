"""Limits of fields, written in their types. Code that sends or stores the values checks them."""

from __future__ import annotations

from typing import Annotated, NamedTuple, TypeAlias

NAME_BYTES_MAX = 253
"""UTF-8 bytes of a peer's name and of an endpoint's host: the longest DNS name (RFC 1035, section 2.3.4)."""


class Between(NamedTuple):
    """In `Annotated`: the limits of an integer, or of the length of bytes or of a text in UTF-8."""

    least: int
    greatest: int


Address: TypeAlias = Annotated[int, Between(0, 1 << 128)]
"""An address, or the end of a range, in either family."""
Count: TypeAlias = Annotated[int, Between(0, 1 << 128)]
"""A number of addresses."""
Size: TypeAlias = Annotated[int, Between(1, 1 << 128)]
"""A number of addresses that is not zero."""
PrefixLength: TypeAlias = Annotated[int, Between(0, 128)]
