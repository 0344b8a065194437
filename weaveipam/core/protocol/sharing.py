"""
Builds decoded values so that their equal parts are one object, which saves a third of their memory.

An elector holds a record of every durable allocation in the cluster. Each record repeats the names of its
network, pool and node, its gateway, and usually its labels. Sharing is safe because they are immutable.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from ring.address import Family, Range
from ring.ring import Token
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.records import Receipt
from weaveipam.core.protocol.values import LABELS_MAX, NO_ATTRIBUTES, Allocation, Assigned, Attributes, RingId

_Labels = tuple[tuple[str, str], ...]


@lru_cache(1 << 13)
def _name(name: str) -> str:
    return name


@lru_cache(1 << 12)
def _gateway(address: int | None) -> int | None:
    return address


@lru_cache(1 << 10)
def _label(name: str, value: str) -> tuple[str, str]:
    return _name(name), value


@lru_cache(1 << 8)
def _labels(labels: _Labels) -> _Labels:
    return tuple(_label(*label) for label in labels)


def share_labels(labels: _Labels) -> _Labels:
    """Returns equal labels that share their objects with those of recent calls."""
    return _labels(labels) if 0 < len(labels) <= LABELS_MAX else labels


def share_parts(allocation: Allocation, other: Allocation | None) -> Allocation:
    """
    Returns an allocation that equals the first argument, and reuses as much as possible of `other`.

    An inherited allocation differs from its record only in a label.
    """
    if other is None or allocation is other or allocation.key != other.key:
        return allocation
    if allocation == other:
        return other
    if (allocation.addresses, allocation.since) != (other.addresses, other.since):
        return allocation
    return allocation._replace(key=other.key, addresses=other.addresses, since=other.since)


shared_receipt = lru_cache(Receipt)
"""Returns the same `Receipt` for equal arguments."""


def _assigned(
    pool: str,
    family: Family,
    addresses: Range,
    prefix_length: int,
    gateway: int | None,
    attributes: Attributes = NO_ATTRIBUTES,
) -> Assigned:
    return Assigned(_name(pool), family, addresses, prefix_length, _gateway(gateway), attributes)


def _allocation(
    key: str,
    network: str,
    addresses: tuple[Assigned, ...],
    durable: bool,
    labels: _Labels = (),
    *rest: Any,  # noqa: ANN401 - the other fields, unchanged
) -> Allocation:
    return Allocation(key, _name(network), addresses, durable, share_labels(labels), *rest)


def _name_record(
    ring: RingId,
    address: Range,
    token: Token,
    kept: Allocation | None = None,
    number: int = 0,
    origin: str = "",
) -> NameRecord:
    return NameRecord(ring, address, token, None, number, _name(origin)).with_kept(kept)


BUILDERS: Mapping[type, Callable[..., Any]] = {
    Assigned: _assigned,
    Allocation: _allocation,
    NameRecord: _name_record,
    Receipt: shared_receipt,
}
"""The functions that the decoder calls instead of these classes, with the same arguments."""
