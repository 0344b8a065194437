"""
Computes the NetBox records that represent the cluster's allocations, which `mirror` then writes.

Each allocated address becomes an IP address record, and each allocated block a prefix record. A record's
description starts with the cluster's *mark*, a tag such as `[weaveipam:prod]` (see `marks`). The rest
identifies the address's *user*: a pod, a Service, an allocation key, or a sticky name (a name whose addresses
outlive its pods).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_interface, ip_network
from typing import Literal, NamedTuple, Self

from weaveipam.client.errors import IncompleteError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.results import Allocation
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.core.protocol.keys import SHARING_LABEL
from weaveipam.integrations.netbox.client import ADDRESSES, PREFIXES, Record
from weaveipam.integrations.netbox.marks import Mark, vrf_of

FIELDS: dict[str, Literal["address", "prefix"]] = {ADDRESSES: "address", PREFIXES: "prefix"}
"""Maps the API path of each kind of record to its address field, which is also the name of a query filter."""
_DUMMY_ADDRESSES = ip_network("100::/63")
"""The range of weaveipam's internal bookkeeping allocations, whose dummy addresses belong to no host."""
_USER = re.compile(r"\S+ (?:(?P<key>.+) on \S+(?: as (?P<name>.+)|.*)|(?P<whole>Services? .+|.+…))")
"""Parses a description that consists of a mark and the result of `_user_of`."""


class RecordLocation(NamedTuple):
    """The kind (API path), VRF and address of a NetBox record. Each such location should have one record."""

    path: str
    vrf: str
    address: str
    """An address without a prefix length, or a prefix."""

    @classmethod
    def of(cls, path: str, vrf: str, cidr: str) -> Self:
        """Returns the location of an address or a prefix that is written in CIDR notation."""
        parsed = ip_interface(cidr)
        return cls(path, vrf, str(parsed.ip if path == ADDRESSES else parsed))

    @classmethod
    def of_record(cls, path: str, record: Record) -> Self:
        """Returns the location of a NetBox record."""
        return cls.of(path, vrf_of(record), record[FIELDS[path]])


class RecordContent(NamedTuple):
    """The record fields that the mirror keeps in sync. NetBox users may change all other fields."""

    cidr: str
    description: str

    @classmethod
    def of_record(cls, path: str, record: Record) -> Self:
        """Extracts the synchronized fields from a NetBox record."""
        return cls(str(ip_interface(record[FIELDS[path]])), record["description"])

    def has_same_user(self, desired: RecordContent) -> bool:
        """
        Returns whether this record describes the same user as the desired record `desired`.

        A key, pod or sticky name counts as the same user even if it has moved to another node. So does a
        description that a person has extended, or has edited so that it identifies no user.
        """
        users = _users_in(self.description)
        is_extended = f"{self.description} ".startswith(f"{desired.description} ")
        return is_extended or not users or bool(users & _users_in(desired.description))


class Discrepancy(NamedTuple):
    """One difference between NetBox and the cluster."""

    kind: str
    """The kind of difference, such as `missing` or `taken`. docs/netbox.md lists all kinds."""
    address: str
    vrf: str
    detail: str


async def read_entries(
    daemon: InternalClient, config: NetBoxConfig, mark: Mark, pools: list[str | None]
) -> tuple[dict[RecordLocation, RecordContent], list[str]]:
    """
    Returns the desired records for the allocations in `pools`, and the members that did not respond.

    None in `pools` stands for all pools.
    """
    entries: dict[RecordLocation, RecordContent] = {}
    unresponsive: set[str] = set()
    for pool in pools:
        try:
            async for allocation in daemon.allocations(pool=pool):
                for location, entry in _entries(allocation, pool, config.vrf_of(allocation.network), mark):
                    # Two members may list the same address. `min` makes the same choice in every round.
                    entries[location] = min(entry, entries.get(location, entry))
        except IncompleteError as error:
            unresponsive |= {member.name for member in error.unanswered}
    return entries, sorted(unresponsive)


def _entries(
    allocation: Allocation, pool: str | None, vrf: str, mark: Mark
) -> Iterator[tuple[RecordLocation, RecordContent]]:
    description = mark.describe(_user_of(allocation))
    for assigned in allocation.addresses:
        if pool in {None, assigned.pool} and assigned.address not in _DUMMY_ADDRESSES:
            cidr = (
                str(assigned.block) if assigned.is_block else f"{assigned.address}/{assigned.prefix_length}"
            )
            location = RecordLocation.of(PREFIXES if assigned.is_block else ADDRESSES, vrf, cidr)
            yield location, RecordContent(str(ip_interface(cidr)), description)


def _user_of(allocation: Allocation) -> str:
    """Describes who uses an allocation. `_USER` must be able to parse the result."""
    labels = allocation.labels
    if SHARING_LABEL in labels:
        return f"Services with the sharing key {labels[SHARING_LABEL]}"
    if "namespace" in labels and "service" in labels:
        return f"Service {labels['namespace']}/{labels['service']}"
    is_pod = "namespace" in labels and "pod" in labels
    user = f"Pod {labels['namespace']}/{labels['pod']}" if is_pod else allocation.key
    # Include the sticky name, because its key and pod can change, as when a virtual machine migrates.
    name = allocation.name
    is_named = not name or user in {f"name/{name}", f"Pod {name}"}
    return f"{user} on {allocation.node}{'' if is_named else f' as {name}'}"


def _users_in(description: str) -> set[str]:
    """Returns the key, pod, name or Service in a description, or an empty set if it was edited by hand."""
    match = _USER.fullmatch(description)
    return {re.sub("^(name/|Pod )", "", text) for text in match.groups() if text} if match else set()
