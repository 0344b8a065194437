"""
Represents the addresses that another IPAM has allocated, and groups them by key for an import.

The *source* is the data of that IPAM, such as a file or a set of Kubernetes objects. Each parser in this
package returns a `SourceEntry` for every address that is in use in its source, and a `Fault` for every record
that it cannot use. `claims_of` then builds one `ImportClaim`, a request for specific addresses, for each
allocation key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from ring.address import Family, format_address
from weaveipam.core.protocol.values import ADDRESSES_MAX

TEXT_CHARACTERS_MAX = 100
"""The most characters of source data that a message quotes."""

Address: TypeAlias = tuple[Family, int]


class FormatError(ValueError):
    """A source has an unexpected format. The message says where, and what was expected."""


@dataclass(frozen=True, slots=True)
class Attachment:
    """A container's network interface."""

    container_id: str
    ifname: str = ""
    """The interface name, or empty if the source does not record it."""
    network: str = ""
    """The name of the CNI network, or empty if the source does not record it."""


@dataclass(frozen=True, slots=True)
class SourceEntry:
    """One address that is in use in the source."""

    where: str
    """The file, and the line or record in it, for messages."""
    address: Address
    holder: Attachment | str
    """The container that has the address, or the key to allocate it to."""
    labels: tuple[tuple[str, str], ...] = ()
    """The sorted labels for the allocation, such as the pod's namespace and name."""
    node: str = ""
    """The node on which the address is used, or empty if the source covers only one node."""
    network: str = ""
    """The address space if the source has several, or empty for the unnamed one."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An entry that cannot be imported, and the reason."""

    where: str
    detail: str
    address: Address | None = None
    """The entry's address, or None if it cannot be parsed."""


@dataclass(frozen=True, slots=True)
class FreeRow:
    """A row of a list that marks its addresses as free, and so is not imported."""

    where: str
    addresses: str
    """The address cells as they are written."""
    name: str = ""


@dataclass(frozen=True, slots=True)
class Mention:
    """An address in a row of a list that is not imported, such as a title or a row that is commented out."""

    where: str
    address: Address


@dataclass(frozen=True, slots=True)
class Findings:
    """The addresses in use that one file or directory lists, and the entries that could not be parsed."""

    entries: tuple[SourceEntry, ...]
    faults: tuple[Fault, ...] = ()
    facts: Mapping[str, str] = field(default_factory=dict)
    """Additional information that helps to set up the new cluster, as messages keyed by topic."""
    free: tuple[FreeRow, ...] = ()
    mentions: tuple[Mention, ...] = ()


@dataclass(frozen=True, slots=True)
class ImportClaim:
    """All addresses that an import allocates to one key."""

    key: str
    places: tuple[tuple[Address, str], ...]
    """One or more distinct addresses in sorted order, each with the location where it was first found."""
    labels: tuple[tuple[str, str], ...] = ()
    """The labels of the key's first entry."""

    @property
    def addresses(self) -> tuple[Address, ...]:
        """The addresses without their locations, sorted by family and value."""
        return tuple(address for address, _ in self.places)


def claims_of(
    entries: Iterable[SourceEntry], key_of: Callable[[Attachment], str]
) -> tuple[tuple[ImportClaim, ...], tuple[Fault, ...]]:
    """
    Groups entries into one claim per key, and returns the claims and the entries that cannot be claimed.

    The claims are sorted by their lowest address. If two keys have the same address, the first key gets it.

    Args:
        entries: The entries, in any order.
        key_of: Returns the key for an attachment, or raises ValueError with the reason why it has none.
    """
    holders: dict[Address, str] = {}
    places_of: dict[str, dict[Address, str]] = {}
    labels: dict[str, tuple[tuple[str, str], ...]] = {}
    faults: list[Fault] = []
    for entry in entries:
        try:
            key = entry.holder if isinstance(entry.holder, str) else key_of(entry.holder)
        except ValueError as error:
            faults.append(Fault(entry.where, str(error), entry.address))
            continue
        if holders.setdefault(entry.address, key) != key:
            both = f"for {quote_short(holders[entry.address])} and for {quote_short(key)}"
            detail = f"{format_address(*entry.address)} appears twice, {both}"
            faults.append(Fault(entry.where, detail, entry.address))
            continue
        places_of.setdefault(key, {}).setdefault(entry.address, entry.where)
        labels.setdefault(key, entry.labels)
    claims: list[ImportClaim] = []
    for key, places in places_of.items():
        if len(places) <= ADDRESSES_MAX:
            claims.append(ImportClaim(key, tuple(sorted(places.items())), labels[key]))
            continue
        detail = f"{quote_short(key)} has {len(places)} addresses; a key can have {ADDRESSES_MAX}"
        faults += [Fault(where, detail, address) for address, where in places.items()]
    return tuple(sorted(claims, key=lambda claim: claim.places)), tuple(faults)


def quote_short(text: str) -> str:
    """Quotes and truncates a string from the source, for use in a message."""
    return ascii(text if len(text) <= TEXT_CHARACTERS_MAX else text[:TEXT_CHARACTERS_MAX] + "...")
