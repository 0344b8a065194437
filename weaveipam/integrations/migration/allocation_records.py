"""
Parses and serializes weaveipam's own allocations, as they appear in backups and `allocations -o json`.

An allocation can have a *sticky name*, such as the name of a StatefulSet pod. After such an allocation is
released, its addresses are retained under a special key for the next request with the same name. The name is
*idle* during that time.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

from ring.address import Family, Range, format_range, parse_range
from weaveipam.core.protocol.keys import cluster_name, idle_name_key, shared_key
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import DEFAULT_NETWORK, STATEFUL_POD_LABEL
from weaveipam.integrations.migration.entries import FormatError

T = TypeVar("T")

_TYPE_NAMES: Mapping[type, str] = {
    str: "a string",
    bool: "true or false",
    int: "an integer",
    list: "a list",
    dict: "an object",
}


class RecordedRange(NamedTuple):
    """An address or a block that belongs to an allocation."""

    family: Family
    range: Range
    pool: str
    """The pool from which the range was allocated, or empty if unknown."""

    def __str__(self) -> str:
        return format_range(self.family, self.range)


@dataclass(frozen=True, slots=True)
class AllocationRecord:
    """The data that is needed to recreate an allocation. The fields match those of the HTTP API."""

    key: str
    network: str
    addresses: tuple[RecordedRange, ...]
    name: str = ""
    """The sticky name, or empty if there is none."""
    cluster_key: bool = False
    durable: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    ttl: int | None = None
    node: str = ""
    """The daemon that stored the allocation, or empty if unknown."""

    @property
    def is_idle(self) -> bool:
        """Whether the record keeps a sticky name's addresses while no client is using them."""
        return bool(self.name) and self.key == idle_name_key(self.name)

    @property
    def is_shared(self) -> bool:
        """Whether the record belongs to a sticky name that several containers can use at the same time."""
        return bool(self.name) and self.key == shared_key(self.name)

    @property
    def unique_name(self) -> str:
        """The allocation's cluster-wide name, or empty if its key is local to one daemon."""
        return cluster_name(self.key) if self.cluster_key else self.name

    @property
    def ranges(self) -> frozenset[tuple[Family, Range]]:
        """The set of allocated ranges, without their pools."""
        return frozenset((address.family, address.range) for address in self.addresses)

    def as_idle(self) -> AllocationRecord:
        """Returns the record that the sticky name would have after the key is released."""
        labels = tuple(label for label in self.labels if label[0] == STATEFUL_POD_LABEL)
        return replace(self, key=idle_name_key(self.name), durable=True, labels=labels, ttl=None)

    def document(self) -> dict[str, Any]:
        """Returns the record as a JSON object for `read_record`. Fields with default values are omitted."""
        fields = {
            "key": self.key,
            "network": self.network,
            "addresses": [{"range": str(address), "pool": address.pool} for address in self.addresses],
            "name": self.name,
            "cluster_key": self.cluster_key,
            "durable": self.durable,
            "labels": dict(self.labels),
            "ttl": self.ttl,
            "node": self.node,
        }
        return {name: value for name, value in fields.items() if value}


def read_record(document: object) -> AllocationRecord:
    """
    Parses one allocation. Unknown fields are ignored, because later releases may add fields.

    Raises:
        FormatError: a field is missing or invalid.
    """
    key, addresses = read_field(document, "key", str), read_field(document, "addresses", list)
    labels = read_field(document, "labels", dict, {})
    if not addresses:
        raise FormatError("addresses: the list is empty")
    if not all(isinstance(value, str) for value in labels.values()):
        raise FormatError("labels: every value must be a string")
    return AllocationRecord(
        key=key,
        network=read_field(document, "network", str, DEFAULT_NETWORK),
        addresses=tuple(map(_read_range, addresses)),
        name=read_field(document, "name", str, ""),
        cluster_key=read_field(document, "cluster_key", bool, default=False),
        durable=read_field(document, "durable", bool, default=False),
        labels=tuple(sorted(labels.items())),
        ttl=read_field(document, "ttl", int, 0) or None,
        node=read_field(document, "node", str, ""),
    )


def read_records(documents: list[Any]) -> list[AllocationRecord]:
    """Parses a list of allocations. Raises FormatError with the position of the first invalid one."""
    records = []
    for number, document in enumerate(documents, 1):
        try:
            records.append(read_record(document))
        except FormatError as error:
            raise FormatError(f"allocation {number}: {error}") from None
    return records


def read_field(document: object, name: str, kind: type[T], default: T | None = None) -> T:
    """
    Returns a field of a JSON object. Raises FormatError if it has the wrong type, or is missing.

    A field is optional if `default` is not None.
    """
    if not isinstance(document, dict):
        raise FormatError("expected an object")
    value = document.get(name)
    if value is None and default is not None:
        return default
    if type(value) is not kind:
        raise FormatError(f"{name}: expected {_TYPE_NAMES[kind]}")
    return value


def decode_json(content: bytes) -> Any:
    """Decodes a whole JSON file. Raises FormatError if it is truncated or malformed."""
    try:
        return json.loads(decode_text(content))
    except json.JSONDecodeError as error:
        raise FormatError(f"the file is truncated or is not valid JSON (line {error.lineno})") from None
    except RecursionError:
        raise FormatError("the JSON is nested too deeply") from None
    except ValueError as error:
        raise FormatError(str(error)) from None


def _read_range(document: object) -> RecordedRange:
    text = read_field(document, "range", str, "") or read_field(document, "address", str)
    try:
        family, addresses = parse_range(text)
    except ValueError as error:
        raise FormatError(f"addresses: {error}") from None
    if addresses.size.bit_count() > 1 or addresses.start % addresses.size:
        raise FormatError(f"addresses: {text} is neither an address nor a CIDR")
    return RecordedRange(family, addresses, read_field(document, "pool", str, ""))
