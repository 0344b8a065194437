"""Sets of IPv4 and IPv6 addresses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from ring.address import Family, Range, format_range, parse_range, subtract, union


class AddressSet(Mapping[Family, tuple[Range, ...]]):
    """
    An immutable set of addresses, with the operators `-`, `&`, `|` and `<=` of `frozenset`.

    It maps each family that has addresses to their ranges, which must be sorted and disjoint.
    """

    __slots__ = ("_ranges",)

    def __init__(self, ranges: Mapping[Family, tuple[Range, ...]] | None = None) -> None:
        self._ranges = {family: parts for family, parts in (ranges or {}).items() if parts}

    @classmethod
    def of(cls, family: Family, addresses: Range) -> AddressSet:
        """Returns the set of one range."""
        return cls({family: (addresses,)})

    def __getitem__(self, family: Family) -> tuple[Range, ...]:
        return self._ranges[family]

    def __iter__(self) -> Iterator[Family]:
        return iter(self._ranges)

    def __len__(self) -> int:
        return len(self._ranges)

    def __repr__(self) -> str:
        return f"address_set({texts_of(self)})"

    def __sub__(self, other: AddressSet) -> AddressSet:
        return AddressSet({family: subtract(parts, other.get(family, ())) for family, parts in self.items()})

    def __and__(self, other: AddressSet) -> AddressSet:
        return self - (self - other)

    def __or__(self, other: AddressSet) -> AddressSet:
        return union_of(self, other)

    def __le__(self, other: AddressSet) -> bool:
        return not (self - other)


def union_of(*sets: Mapping[Family, Iterable[Range]]) -> AddressSet:
    """Returns the union of many sets in one pass. Their ranges may overlap, and be in any order."""
    return AddressSet(
        {family: union(part for addresses in sets for part in addresses.get(family, ())) for family in Family}
    )


def address_set(texts: Iterable[str]) -> AddressSet:
    """Parses ranges into an address set. Raises ValueError if one is not valid."""
    by_family: dict[Family, list[Range]] = {}
    for family, addresses in map(parse_range, texts):
        by_family.setdefault(family, []).append(addresses)
    return AddressSet({family: union(ranges) for family, ranges in by_family.items()})


def texts_of(addresses: AddressSet) -> list[str]:
    """Formats an address set as a sorted list of ranges. This is the inverse of `address_set`."""
    return [format_range(family, part) for family in sorted(addresses) for part in addresses[family]]
