"""The records that NetBox should have for the allocations of a cluster, and differences from them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_interface, ip_network
from typing import NamedTuple, Self

from weaveipam.client.errors import IncompleteError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.results import Allocation
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.integrations.address_manager import SHARING_LABEL
from weaveipam.integrations.netbox.client import ADDRESSES, PREFIXES, Record
from weaveipam.integrations.netbox.marks import Mark, vrf_of

FIELDS = {ADDRESSES: "address", PREFIXES: "prefix"}
"""The field with the addresses, and the filter for it, for each kind of record."""
_NO_HOSTS = ip_network("100::/63")
"""The pools of names and of shares. Their addresses only number the entries."""
_USER = re.compile(r"\S+ (?:(?P<key>.+) on \S+(?: as (?P<name>.+)|.*)|(?P<whole>Services? .+|.+…))")
"""Reads a description with a text of `_user_of`."""


class RecordPlace(NamedTuple):
    """The kind, VRF and address of a record. No two records should have the same."""

    path: str
    vrf: str
    address: str
    """An address without a length, or a prefix."""

    @classmethod
    def of(cls, path: str, vrf: str, cidr: str) -> Self:
        """The place of an address or prefix with its length, in any spelling."""
        parsed = ip_interface(cidr)
        return cls(path, vrf, str(parsed.ip if path == ADDRESSES else parsed))

    @classmethod
    def of_record(cls, path: str, record: Record) -> Self:
        """The place of a record."""
        return cls.of(path, vrf_of(record), record[FIELDS[path]])


class RecordContent(NamedTuple):
    """The fields of a record that the mirror keeps equal. Users may change all others."""

    cidr: str
    description: str

    @classmethod
    def of_record(cls, path: str, record: Record) -> Self:
        """These fields of a record."""
        return cls(str(ip_interface(record[FIELDS[path]])), record["description"])

    def is_for_user_of(self, wanted: RecordContent) -> bool:
        """False if the description names another user. A key, pod or name is the same on every node."""
        users = _users_in(self.description)
        is_extended = f"{self.description} ".startswith(f"{wanted.description} ")
        return is_extended or not users or bool(users & _users_in(wanted.description))


class Discrepancy(NamedTuple):
    """One thing in which NetBox and the cluster differ."""

    kind: str
    """The manual lists them."""
    address: str
    vrf: str
    detail: str


async def read_entries(
    daemon: InternalClient, config: NetBoxConfig, mark: Mark, pools: list[str | None]
) -> tuple[dict[RecordPlace, RecordContent], list[str]]:
    """The entries for the allocations in pools (None: all), and members that did not answer."""
    entries: dict[RecordPlace, RecordContent] = {}
    silent: set[str] = set()
    for pool in pools:
        try:
            async for allocation in daemon.allocations(pool=pool):
                for place, entry in _entries(allocation, pool, config.vrf_of(allocation.network), mark):
                    # Two members may list an address. The choice must be the same in each round.
                    entries[place] = min(entry, entries.get(place, entry))
        except IncompleteError as error:
            silent |= {member.name for member in error.unanswered}
    return entries, sorted(silent)


def _entries(
    allocation: Allocation, pool: str | None, vrf: str, mark: Mark
) -> Iterator[tuple[RecordPlace, RecordContent]]:
    description = mark.describe(_user_of(allocation))
    for given in allocation.addresses:
        if pool in {None, given.pool} and given.address not in _NO_HOSTS:
            cidr = str(given.block) if given.is_block else f"{given.address}/{given.prefix_length}"
            place = RecordPlace.of(PREFIXES if given.is_block else ADDRESSES, vrf, cidr)
            yield place, RecordContent(str(ip_interface(cidr)), description)


def _user_of(allocation: Allocation) -> str:
    labels = allocation.labels
    if SHARING_LABEL in labels:
        return f"Services with the sharing key {labels[SHARING_LABEL]}"
    if "namespace" in labels and "service" in labels:
        return f"Service {labels['namespace']}/{labels['service']}"
    is_pod = "namespace" in labels and "pod" in labels
    user = f"Pod {labels['namespace']}/{labels['pod']}" if is_pod else allocation.key
    # The keys and pods of a name change, as when a virtual machine migrates.
    name = allocation.name
    is_named = not name or user in {f"name/{name}", f"Pod {name}"}
    return f"{user} on {allocation.node}{'' if is_named else f' as {name}'}"


def _users_in(description: str) -> set[str]:
    """The key, pod, name or Service in a description. Empty if a person has rewritten it."""
    found = _USER.fullmatch(description)
    return {re.sub("^(name/|Pod )", "", text) for text in found.groups() if text} if found else set()
